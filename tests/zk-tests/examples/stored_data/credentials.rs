//! Credentials, and the other types that a program can serialize. The JSON travels in a node.

use std::time::Duration;

use serde_json::json;
use zk_blocking::{
    Acl, AuthInfo, ConnectString, CreateMode, ErrorCode, ErrorKind, SessionId, SessionTicket, Stat, Zxid, acl::Perms,
    recipes::FencingToken,
};

use crate::{Fallible, Process};

pub(crate) fn cases(process: &Process) -> Fallible {
    auth_info(process);
    session_ticket(process);
    other_types(process)
}

/// `AuthInfo` can only be deserialized, so both processes read the same text.
fn auth_info(process: &Process) {
    let log_in = async || -> Fallible<_> {
        let auth: AuthInfo = serde_json::from_str(r#"{"scheme": "digest", "secret": "app:pass:wörd"}"#)?;
        Ok(zk_blocking::builder(&process.server)?.auth(auth).connect().await?)
    };
    let write = async { Ok(log_in().await?.create("/auth-info", b"private").acl(&[Acl::creator(Perms::ALL)]).await?) };
    process.case("/auth-info", write, async {
        assert_eq!(process.client.get_data("/auth-info").await, Err(ErrorKind::Server(ErrorCode::NoAuth).into()));
        assert_eq!(log_in().await?.get_data("/auth-info").await?.0, "private");
        Ok(())
    });
}

/// `SessionTicket` has no serialized form of its own, so a program stores its fields.
fn session_ticket(process: &Process) {
    let write = async {
        let client = zk_blocking::builder(&process.server)?.connect().await?;
        client.create("/ephemeral", b"").mode(CreateMode::Ephemeral).await?;
        let ticket = client.detach().ok_or("no session")?;
        let fields = json!([ticket.session, ticket.password.as_bytes(), ticket.timeout, ticket.last_zxid]);
        Ok(process.client.create("/session-ticket", fields.to_string().as_bytes()).await?)
    };
    process.case("/session-ticket", write, async {
        let (fields, _) = process.client.get_data("/session-ticket").await?;
        let (session, password, timeout, last_zxid): (SessionId, Vec<u8>, Duration, Zxid) =
            serde_json::from_slice(&fields)?;
        let ticket = SessionTicket { session, password: password.into(), timeout, last_zxid };
        let client = zk_blocking::builder(&process.server)?.resume(ticket).connect().await?;
        assert_eq!(client.session(), Some(session));
        assert!(client.exists("/ephemeral").await?.is_some());
        client.close().await?;
        process.client.sync("/").await?;
        assert_eq!(process.client.exists("/ephemeral").await?, None);
        Ok(())
    });
}

fn other_types(process: &Process) -> Fallible {
    let client = &process.client;
    let acl = Acl::ip(Perms::READ | Perms::ADMIN, "10.0.0.0/8");
    let servers: ConnectString = "zk1.example:2181,zk2.example:2182/app".parse()?;
    let token = FencingToken(1 << 40);
    let write = async {
        client.create("/stat", b"data").await?;
        let (_, stat) = client.get_data("/stat").await?;
        Ok(client.create("/serialized", json!([stat, acl, servers, token]).to_string().as_bytes()).await?)
    };
    process.case("/serialized", write, async {
        let stored: (Stat, Acl, ConnectString, FencingToken) =
            serde_json::from_slice(&client.get_data("/serialized").await?.0)?;
        assert_eq!(stored, (client.get_data("/stat").await?.1, acl.clone(), servers.clone(), token));
        Ok(())
    });
    Ok(())
}
