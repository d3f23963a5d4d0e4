use alloc::vec::Vec;

use super::*;
use crate::record::{RECORDS, record_type};

/// Records inside other records, headers, and records that come before any operation.
const NO_OPERATION: &[&str] = &[
    "Id",
    "ACL",
    "Stat",
    "ClientInfo",
    "ConnectRequest",
    "ConnectRequestPre34",
    "ConnectResponse",
    "ConnectResponsePre34",
    "RequestHeader",
    "ReplyHeader",
    "MultiHeader",
];

fn operation_records() -> Vec<&'static str> {
    OpCode::NAMED.iter().flat_map(|op| [op.request_record(), op.response_record()]).flatten().collect()
}

#[test]
fn every_record_of_an_operation_is_in_the_table() {
    for name in operation_records() {
        assert!(record_type(name).is_some(), "{name} is not in RECORDS");
    }
}

#[test]
fn every_record_belongs_to_an_operation_or_is_exempt() {
    let names = operation_records();
    for record in RECORDS {
        let has_operation = names.contains(&record.name);
        let is_exempt = NO_OPERATION.contains(&record.name);
        assert_ne!(has_operation, is_exempt, "{} must either have an operation or be in NO_OPERATION", record.name);
    }
}
