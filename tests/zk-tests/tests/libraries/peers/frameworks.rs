//! Registrations for Spring Cloud and Dubbo, which Curator reads with a typed payload.
//!
//! `service typed BASE_PATH NAME CLASS` answers with the address, URI and payload of each instance.

use serde_json::json;
use zk_blocking::recipes::discovery::{Discovery, ServiceInstance};

use super::prelude::*;

const SPRING: &str = "org.springframework.cloud.zookeeper.discovery.ZookeeperInstance";
const DUBBO: &str = "org.apache.dubbo.registry.zookeeper.ZookeeperInstance";

fn spring_instance(name: &str, host: &str, port: u16) -> ServiceInstance {
    let id = format!("{host}:{port}");
    let class = "org.springframework.cloud.zookeeper.discovery.ZookeeperInstance";
    let metadata = json!({"instance_status": "UP"});
    let payload = json!({"@class": class, "id": id, "name": name, "metadata": metadata});
    // Without this, Spring's `getUri` is empty.
    let uri = "{scheme}://{address}:{port}".parse().expect("the template is valid");
    ServiceInstance::new(name, &id).address(host).port(port).uri_spec(uri).payload(payload)
}

fn dubbo_instance(name: &str, host: &str, port: u16, revision: &str) -> ServiceInstance {
    let id = format!("{host}:{port}");
    let class = "org.apache.dubbo.registry.zookeeper.ZookeeperInstance";
    let metadata = json!({"dubbo.metadata.revision": revision});
    let payload = json!({"@class": class, "id": id, "name": name, "metadata": metadata});
    ServiceInstance::new(name, &id).address(host).port(port).payload(payload)
}

/// Registers instances of `web`, and returns what a Java caller finds if it expects `class`.
fn look_up(class: &str, instances: &[ServiceInstance]) -> Result<String, String> {
    let (context, client) = context_and_client();
    let discovery = Discovery::new(&client, "/services").unwrap();
    let registrations = Vec::from_iter(instances.iter().map(|instance| discovery.register(instance).unwrap()));
    for registration in &registrations {
        block_on(registration.registered()).unwrap();
    }
    context.curator().start_request(&format!("service typed /services web {class}")).result()
}

#[test]
fn the_docs_show_the_tested_registrations() {
    let page = include_str!("../../../../../docs/interoperability.md");
    let (_, rest) = page.split_once("```rust\n").unwrap();
    let (code, _) = rest.split_once("```").unwrap();
    assert!(include_str!("frameworks.rs").contains(code));
}

#[test]
fn curator_reads_a_registration_for_spring_cloud() {
    let found = look_up(SPRING, &[spring_instance("web", "host", 80)]).unwrap();
    assert_eq!(found, "host:80,http://host:80,host:80,web,{instance_status=UP}");
}

#[test]
fn curator_reads_a_registration_for_dubbo() {
    let found = look_up(DUBBO, &[dubbo_instance("web", "host", 80, "7")]).unwrap();
    assert_eq!(found, "host:80,,host:80,web,{dubbo.metadata.revision=7}");
}

#[test]
fn one_payload_without_the_class_fails_the_whole_lookup() {
    let plain = ServiceInstance::new("web", "plain").address("host").port(81).payload(json!({"zone": "a"}));

    let error = look_up(SPRING, &[spring_instance("web", "host", 80), plain.clone()]).unwrap_err();

    assert!(error.contains("ClassCastException"), "{error}");
    assert_eq!(look_up("java.util.Map", &[plain]).unwrap(), "host:81,,{zone=a}");
}
