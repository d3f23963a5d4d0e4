//! The serialized forms of types that programs keep in files or print as JSON.
#![cfg(feature = "serde")]

use std::fmt::Debug;

use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, from_value, json, to_value};
use zk_proto::{
    AuthInfo, ConnectString, Servers, SessionId, Zxid,
    acl::Perms,
    record::{Acl, ClientInfo, Stat},
};

#[track_caller]
fn assert_json<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: T, expected: Value) {
    assert_eq!(to_value(&value).unwrap(), expected);
    assert_eq!(from_value::<T>(expected).unwrap(), value);
}

#[test]
fn ids_are_numbers_and_permissions_are_letters() {
    assert_json(Zxid(i64::MAX), json!(i64::MAX));
    assert_json(SessionId(-1), json!(-1));
    assert_json(Perms::READ | Perms::CREATE, json!("cr"));
    assert_json(
        Acl::digest(Perms::ALL, "bob:hash"),
        json!({ "perms": "cdrwa", "id": { "scheme": "digest", "id": "bob:hash" } }),
    );
    assert_json(
        ClientInfo { auth_scheme: Some("ip".into()), user: None },
        json!({ "auth_scheme": "ip", "user": null }),
    );
}

#[test]
fn a_stat_is_an_object_with_its_rust_field_names() {
    let stat = Stat { czxid: Zxid(7), version: 3, ephemeral_owner: SessionId(9), data_length: 5, ..Stat::default() };
    let value = json!({
        "czxid": 7, "mzxid": 0, "ctime": 0, "mtime": 0, "version": 3, "cversion": 0, "aversion": 0,
        "ephemeral_owner": 9, "data_length": 5, "num_children": 0, "pzxid": 0,
    });
    assert_json(stat, value);
}

#[test]
fn servers_use_the_connect_string_syntax() {
    let connect: ConnectString = "zk1:2181,[::1]:2182/app".parse().unwrap();
    let read: ConnectString = from_value(json!("zk1:2181,[::1]:2182/app")).unwrap();
    assert_eq!(read.to_string(), connect.to_string());
    assert_eq!(to_value(&connect).unwrap(), json!(connect.to_string()));
    let servers: Servers = from_value(json!("zk1,zk2:99")).unwrap();
    assert_eq!(servers.len(), 2);
}

#[test]
fn invalid_values_are_refused_with_a_reason() {
    let reason = |error: serde_json::Error| error.to_string();
    assert!(reason(from_value::<Perms>(json!("rx")).unwrap_err()).contains("'x' is not a permission"));
    assert!(from_value::<ConnectString>(json!("zk1:port")).is_err());
    assert!(from_value::<Zxid>(json!("7")).is_err());
    // The field must be called `secret`.
    assert!(from_value::<AuthInfo>(json!({ "scheme": "digest", "password": "bob:swordfish" })).is_err());
}

#[test]
fn bad_credentials_are_not_shown_by_the_error() {
    // Each value is malformed, and 4242 stands for the password.
    for value in [
        json!("digest:bob:4242"),
        json!({ "scheme": "digest", "secret": 4242 }),
        json!({ "scheme": "digest", "secret": ["4242"] }),
        json!({ "scheme": "digest", "bob:4242": "" }),
        json!({ "scheme": "digest", "secret": "", "password": 4242 }),
    ] {
        let error = from_value::<AuthInfo>(value).unwrap_err();
        assert!(error.to_string().contains("expected a scheme and a secret"), "{error}");
        assert!(!format!("{error} {error:?}").contains("4242"), "{error:?}");
    }
}

#[test]
fn deserialized_credentials_hide_the_secret_in_debug_output() {
    let auth: AuthInfo = from_value(json!({ "scheme": "digest", "secret": "bob:swordfish" })).unwrap();
    assert_eq!(auth, AuthInfo::digest("bob", "swordfish"));
    assert!(!format!("{auth:?}").contains("swordfish"));
}
