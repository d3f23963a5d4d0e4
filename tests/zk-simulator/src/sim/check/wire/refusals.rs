//! Extracts from a reply the paths that a server has refused because of an injected [`Refusal`].

use bytes::Bytes;
use zk_proto::{
    code::{ErrorCode, OpCode},
    record::{MultiOp, MultiRequest, MultiResponse, MultiResult},
    wire::Decoder,
};

use super::InFlight;
use crate::sim::Refusal;

impl InFlight {
    /// Returns the paths for which a reply refuses this request, each with its code.
    /// `err` is the code in the reply's header, and `reply` is its body.
    pub(super) fn refusals(&self, err: ErrorCode, reply: &Bytes) -> Vec<(String, ErrorCode)> {
        if !matches!(self.op, OpCode::Multi | OpCode::MultiRead) {
            return if is_refusal(err) { vec![(self.path.clone(), err)] } else { Vec::new() };
        }
        // A reply with an error in its header may have no body, and then yields no codes.
        let response: MultiResponse = Decoder::new(reply.clone()).get().unwrap_or_default();
        let codes = response.entries.iter().map(|entry| match &entry.body {
            MultiResult::Error(error) => error.err,
            _ => ErrorCode::Ok,
        });
        let first_refusal = codes.clone().chain([err]).find(|code| is_refusal(*code));
        let Some(code) = first_refusal else { return Vec::new() };
        let request: MultiRequest = Decoder::new(self.body.clone()).get().unwrap_or_default();
        let paths = request.entries.into_iter().map(|entry| path_of(entry.body));
        // Reads fail one by one, unless the header refuses them all. A transaction always fails as
        // a whole.
        if self.op == OpCode::MultiRead && err == ErrorCode::Ok {
            return paths.zip(codes).filter(|(_, code)| is_refusal(*code)).collect();
        }
        paths.map(|path| (path, code)).collect()
    }
}

fn is_refusal(code: ErrorCode) -> bool {
    Refusal::ALL.iter().any(|refusal| refusal.code() == code)
}

fn path_of(op: MultiOp) -> String {
    let path = match op {
        MultiOp::Create(request) => request.path,
        MultiOp::CreateTtl(request) => request.path,
        MultiOp::Delete(request) => request.path,
        MultiOp::SetData(request) => request.path,
        MultiOp::Check(request) => request.path,
        MultiOp::GetData(request) => request.path,
        MultiOp::GetChildren(request) => request.path,
        _ => None,
    };
    path.map(String::from).unwrap_or_default()
}
