//! The mistakes that the page warns of, beside its own order.

use std::assert_matches;

use zk_tokio::{End, ErrorCode};

use super::{
    fleet::{put_and_work, queue},
    page::{Step, steps},
    procedures::{ANONYMOUS, server_file, site_with_old_password, site_with_sasl},
    site::Site,
};
use crate::prelude::*;

/// The container of the work queue's items.
const ENTRIES: &str = "/mails/entries";

/// Applies `steps` to a queue with one item. Then a client empties the queue, the server deletes
/// the container, and the client recreates it.
fn recreate_container_after(site: &mut Site, steps: &[&Step]) {
    let put = |site: &Site, client: &Client| site.runtime.block_on(queue(client).unwrap().put(b"mail")).unwrap();
    put(site, &site.client().unwrap());
    for step in steps {
        site.apply(step).unwrap();
    }
    let client = site.client().unwrap();
    site.runtime.block_on(async { queue(&client)?.take().await?.ack().await }).unwrap();
    wait_until("the container is deleted", || {
        site.runtime.block_on(async { client.exists(ENTRIES).await }).unwrap().is_none()
    });
    put(site, &client);
}

fn list_anonymously(site: &Site) -> Result<(), Option<ErrorCode>> {
    let outsider = site.outsider(ANONYMOUS).unwrap();
    site.runtime.block_on(async { outsider.get_children(ENTRIES).await }).map(drop).map_err(|error| error.code())
}

#[test]
fn a_recreated_container_is_open_unless_the_default_acl_is_deployed_before_the_acls_are_set() {
    if skip::without_server() {
        return;
    }
    let [credentials, default_acl, set_acls, _] = steps("Turn on ACLs");
    for (name, order, expected) in [
        ("container-acls-first", vec![&credentials, &set_acls], Ok(())),
        ("container-acls-last", vec![&credentials, &default_acl, &set_acls], Err(Some(ErrorCode::NoAuth))),
    ] {
        let mut site = Site::on_shared_server(name);
        // Without a default ACL, a client with credentials creates no node at all.
        site.configure("default_acl = 'world:anyone:cdrwa'");

        recreate_container_after(&mut site, &order);

        assert_eq!(list_anonymously(&site), expected, "{name}");
    }
}

#[test]
fn a_recreated_container_refuses_the_new_password_unless_both_are_deployed_before_the_grant() {
    if skip::without_server() {
        return;
    }
    let [both, grant, only_new, _] = steps("Change a digest password");
    for (name, first_steps, expected) in [
        ("container-grant-first", vec![&grant], Err(Some(ErrorCode::NoAuth))),
        ("container-both-first", vec![&both, &grant], Ok(())),
    ] {
        let mut site = site_with_old_password(name);

        recreate_container_after(&mut site, &first_steps);
        site.apply(&only_new).unwrap();

        let worked = site.runtime.block_on(put_and_work(site.client().unwrap()));
        assert_eq!(worked.map_err(|error| error.code()), expected, "{name}");
    }
}

#[test]
#[ignore = "nightly"]
fn a_sasl_password_that_changes_in_place_ends_a_running_client() {
    let (server, site) = site_with_sasl();
    let client = site.client().unwrap();
    let users = server_file(&server, "jaas.conf");

    let changed = fs::read_to_string(&users).unwrap().replace("old-password", "new-password");
    fs::write(users, changed).unwrap();
    server.stop().unwrap();
    server.start_again().unwrap();

    let error = site.runtime.block_on(async { client.get_data("/config").await }).unwrap_err();
    assert_matches!(error.kind(), ErrorKind::Ended { end: End::AuthFailed, .. }, "{error}");
}
