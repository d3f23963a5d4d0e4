//! A program that writes a JSON value back changes only what it has changed, and keeps the fields
//! that its type does not know.

use std::{
    collections::{BTreeSet, HashSet},
    net::Ipv6Addr,
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::prelude::*;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Rate {
    rate: u32,
}

trait Stored: Serialize + DeserializeOwned + Send + Sync + 'static {}

impl<T: Serialize + DeserializeOwned + Send + Sync + 'static> Stored for T {}

/// Returns what the codec writes over `stored`, after `edit`.
fn rewritten<T: Stored>(stored: &str, edit: fn(&mut T)) -> Result<Bytes, CodecError> {
    let (codec, stored) = (Json::<T>::new(), Bytes::from(stored.to_owned()));
    let mut value = ValueCodec::read(&codec, &stored).unwrap();
    edit(&mut value);
    ValueCodec::try_rewrite(&codec, &stored, &value)
}

#[track_caller]
fn updated<T: Stored>(stored: &str, edit: fn(&mut T)) -> Bytes {
    rewritten(stored, edit).unwrap()
}

#[track_caller]
fn assert_refused<T: Stored>(stored: &str, edit: fn(&mut T), field: &str) {
    let message = rewritten(stored, edit).unwrap_err().to_string();
    assert!(message.contains(&format!("the field {field:?}")) && message.contains("`set`"), "{message}");
}

#[test]
fn unknown_fields_stay_as_they_were_written() {
    let stored = "\u{feff}{ \"rate\": 2,\r\n \"id\": 123456789012345678901234567890 }";

    let expected = "{ \"rate\": 3,\r\n \"id\": 123456789012345678901234567890 }";
    assert_eq!(updated(stored, |old: &mut Rate| old.rate += 1), expected);
}

#[test]
fn fields_that_the_program_removes_do_not_come_back() {
    #[derive(Serialize, Deserialize)]
    struct Renamed {
        #[serde(alias = "old")]
        new: u32,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<String>,
    }
    let map = r#"{"a":{"rate":1,"x":1},"b":{"rate":2,"x":2}}"#;

    assert_eq!(updated(r#"{"old":1,"note":"a","x":2}"#, |old: &mut Renamed| old.note = None), r#"{"old":1,"x":2}"#);
    assert_eq!(updated(map, |old: &mut BTreeMap<String, Rate>| _ = old.remove("a")), r#"{"b":{"rate":2,"x":2}}"#);
}

#[test]
fn an_element_of_a_list_keeps_its_own_fields() {
    let list = r#"[{"rate":1,"x":1},{"rate":2,"x":2}]"#;

    assert_eq!(updated(list, |old: &mut Vec<Rate>| old.reverse()), r#"[{"rate":2,"x":2},{"rate":1,"x":1}]"#);
    assert_eq!(updated(list, |old: &mut Vec<Rate>| _ = old.remove(0)), r#"[{"rate":2,"x":2}]"#);
    let insert = |old: &mut Vec<Rate>| old.insert(0, Rate { rate: 0 });
    assert_eq!(updated(list, insert), r#"[{"rate":0},{"rate":1,"x":1},{"rate":2,"x":2}]"#);
}

#[test]
fn an_element_with_an_unknown_field_cannot_be_changed_or_replaced() {
    let list = r#"[{"rate":1,"token":"a"},{"rate":2,"token":"b"},{"rate":3}]"#;

    assert_refused(list, |old: &mut Vec<Rate>| old[1] = Rate { rate: 5 }, "token");
    assert_eq!(updated(list, |old: &mut Vec<Rate>| old[2].rate = 5), list.replace('3', "5"));
}

#[test]
fn an_element_does_not_get_the_fields_of_the_one_whose_first_field_it_takes() {
    #[derive(Serialize, Deserialize)]
    struct Upstream {
        priority: u32,
        host: String,
    }
    let list = r#"[{"priority":1,"host":"a","token":"of-a"},{"priority":2,"host":"b","token":"of-b"}]"#;
    let promote_second = |old: &mut Vec<Upstream>| {
        old.remove(0);
        old[0].priority = 1;
    };

    assert_refused(list, promote_second, "token");
}

#[test]
fn one_of_two_equal_elements_is_removed_only_if_their_unknown_fields_are_equal_too() {
    let remove_first = |old: &mut Vec<Rate>| _ = old.remove(0);

    assert_refused(r#"[{"rate":1,"x":1},{"rate":1,"x":2}]"#, remove_first, "x");
    assert_eq!(updated(r#"[{"rate":1,"x":1},{"rate":1,"x":1}]"#, remove_first), r#"[{"rate":1,"x":1}]"#);
}

#[test]
fn an_object_with_an_unknown_field_cannot_be_moved() {
    type Rates = BTreeMap<String, Rate>;
    let drain = |lists: &mut BTreeMap<String, Vec<Rate>>| {
        let rate = lists.get_mut("active").unwrap().remove(0);
        lists.get_mut("drained").unwrap().push(rate);
    };
    let rename = |old: &mut Rates| {
        let rate = old.remove("a").unwrap();
        old.insert("b".into(), rate);
    };

    assert_refused(r#"{"active":[{"rate":1,"x":1}],"drained":[]}"#, drain, "x");
    assert_refused(r#"{"a":{"rate":1,"x":1}}"#, rename, "x");
    assert_eq!(updated(r#"{"a":{"rate":1}}"#, rename), r#"{"b":{"rate":1}}"#);
}

#[test]
fn an_unknown_field_does_not_pass_to_a_variant_with_other_fields() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "kind")]
    enum Sink {
        Bucket { name: String },
        Webhook { url: String },
    }
    let to_webhook = |sink: &mut Sink| *sink = Sink::Webhook { url: "u".into() };
    let rename = |sink: &mut Sink| *sink = Sink::Bucket { name: "b".into() };
    let with_key = r#"{"kind":"Bucket","name":"a","key":1}"#;

    assert_refused(with_key, to_webhook, "key");
    assert_eq!(updated(with_key, rename), r#"{"kind":"Bucket","name":"b","key":1}"#);
    assert_eq!(updated(r#"{"kind":"Bucket","name":"a"}"#, to_webhook), r#"{"kind":"Webhook","url":"u"}"#);
}

#[test]
fn a_field_keeps_its_stored_name_and_no_default_is_added() {
    #[derive(Serialize, Deserialize)]
    struct Limits {
        #[serde(alias = "rate")]
        per_second: Option<u32>,
        burst: Option<u32>,
        paused: bool,
    }
    let stored = r#"{"rate":5,"paused":false}"#;

    assert_eq!(updated(stored, |old: &mut Limits| old.paused = true), r#"{"rate":5,"paused":true}"#);
    assert_eq!(updated(stored, |old: &mut Limits| old.per_second = Some(6)), r#"{"rate":6,"paused":false}"#);
    assert_eq!(updated(stored, |old: &mut Limits| old.burst = Some(1)), r#"{"burst":1,"rate":5,"paused":false}"#);
}

#[test]
fn an_alias_in_a_flattened_option_is_not_stored_under_two_names() {
    #[derive(Serialize, Deserialize)]
    struct Tls {
        #[serde(alias = "cert_file")]
        certificate: String,
    }
    #[derive(Serialize, Deserialize)]
    struct Listener {
        port: u16,
        #[serde(flatten)]
        tls: Option<Tls>,
    }
    let stored = r#"{"port":1,"cert_file":"a","x":1}"#;
    let renew = |old: &mut Listener| old.tls = Some(Tls { certificate: "b".into() });

    assert_eq!(updated(stored, |old: &mut Listener| old.port = 2), r#"{"port":2,"cert_file":"a","x":1}"#);
    assert_eq!(updated(stored, renew), r#"{"port":1,"cert_file":"b","x":1}"#);
    assert_eq!(updated(stored, |old: &mut Listener| old.tls = None), r#"{"port":1,"x":1}"#);
}

#[test]
fn a_list_that_the_program_has_not_touched_keeps_its_text() {
    #[derive(Serialize, Deserialize)]
    enum Protocol {
        #[serde(alias = "Rpc")]
        Grpc,
    }
    #[derive(Serialize, Deserialize)]
    struct Host {
        protocol: Protocol,
        tags: HashSet<u8>,
    }
    #[derive(Serialize, Deserialize)]
    struct Pool {
        rate: u32,
        hosts: Vec<Host>,
    }
    // A `HashSet` writes these tags in their stored order once in 10¹² times.
    let hosts = r#"[{"protocol":"Rpc","tags":[1,2,3,4,5,6,7,8,9,10,11,12,13,14,15],"drained":true}]"#;

    let data = updated(&format!(r#"{{"rate":1,"hosts":{hosts}}}"#), |old: &mut Pool| old.rate = 2);

    assert_eq!(data, format!(r#"{{"rate":2,"hosts":{hosts}}}"#));
}

#[test]
fn a_sorted_set_loses_the_element_that_the_program_has_removed() {
    let data = updated(r#"[{"rate":2,"x":2},{"rate":1,"x":1}]"#, |old: &mut BTreeSet<Rate>| _ = old.pop_first());

    assert_eq!(data, r#"[{"rate":2,"x":2}]"#);
}

#[test]
fn a_key_in_another_spelling_is_stored_once() {
    type Hosts = BTreeMap<Ipv6Addr, Vec<u8>>;
    let distinct = r#"{"0::1":[1,2],"0::2":[3]}"#;
    let equal = r#"{"0::1":[1,2],"0::2":[1,2]}"#;
    let reverse_first = |old: &mut Hosts| old.values_mut().next().unwrap().reverse();

    assert_eq!(updated(distinct, reverse_first), r#"{"0::1":[2,1],"0::2":[3]}"#);
    assert_eq!(updated(distinct, |old: &mut Hosts| _ = old.pop_first()), r#"{"0::2":[3]}"#);
    assert_eq!(updated(equal, reverse_first), r#"{"::1":[2,1],"::2":[1,2]}"#);
    assert_eq!(updated(equal, |old: &mut Hosts| _ = old.pop_first()), r#"{"::2":[1,2]}"#);
}

#[test]
fn an_unknown_field_of_any_depth_stays() {
    let deep = "[".repeat(5000) + &"]".repeat(5000);

    let data = updated(&format!(r#"{{"rate":1,"x":{deep}}}"#), |old: &mut Rate| old.rate = 2);

    assert_eq!(data, format!(r#"{{"rate":2,"x":{deep}}}"#));
}

#[test]
fn an_unchanged_element_is_recognized_in_any_order_of_its_fields() {
    #[derive(Default, Serialize, Deserialize)]
    struct Labelled {
        labels: std::collections::HashMap<String, bool>,
    }
    let list = r#"[{"labels":{"a":true,"b":true,"c":true,"d":true,"e":true,"f":true},"port":1}]"#;

    let data = updated(list, |old: &mut Vec<Labelled>| old.push(Labelled::default()));

    assert!(data.ends_with(br#""port":1},{"labels":{}}]"#), "{data:?}");
}

#[test]
fn an_unknown_field_stays_if_a_nested_known_one_has_its_name() {
    #[derive(Serialize, Deserialize)]
    struct Database {
        #[serde(skip_serializing_if = "Option::is_none")]
        timeout: Option<u32>,
    }
    #[derive(Serialize, Deserialize)]
    struct Service {
        db: Database,
    }

    let data = updated(r#"{"timeout":30,"db":{"timeout":null}}"#, |old: &mut Service| old.db.timeout = Some(1));

    assert_eq!(data, r#"{"timeout":30,"db":{"timeout":1}}"#);
}

#[test]
fn compare_and_set_keeps_unknown_fields_and_set_removes_them() {
    run(async |env| {
        env.client.create("/map/key", r#"{"rate":1,"x":1}"#).parents().await.unwrap();
        let value = SharedValue::new(&env.client, "/map/key", Json::<Rate>::new()).unwrap();
        let map = SharedMap::new(&env.client, "/map", Json::<Rate>::new()).unwrap();

        let seen = value.caught_up().await.unwrap();
        value.compare_and_set(&seen, &Rate { rate: 2 }).await.unwrap();
        let seen = map.caught_up().await.unwrap();
        map.compare_and_set(&seen, "key", &Rate { rate: 3 }).await.unwrap();
        assert_eq!(env.data("/map/key").unwrap(), r#"{"rate":3,"x":1}"#);

        value.set(&Rate { rate: 4 }).await.unwrap();
        assert_eq!(env.data("/map/key").unwrap(), r#"{"rate":4}"#);
    });
}

#[test]
fn a_refused_update_fails_with_not_a_value_and_writes_nothing() {
    run(async |env| {
        let stored = r#"[{"rate":1,"x":1}]"#;
        env.client.create("/v", stored).await.unwrap();
        let value = SharedValue::new(&env.client, "/v", Json::<Vec<Rate>>::new()).unwrap();

        let error = value.update(|_| Some(vec![Rate { rate: 2 }])).await.unwrap_err();

        assert!(matches!(error.kind(), ErrorKind::NotAValue(_)) && error.is_certainly_not_applied(), "{error}");
        assert_eq!(env.data("/v").unwrap(), stored);
    });
}

#[test]
fn publish_after_keeps_unknown_settings_and_publish_removes_them() {
    run(async |env| {
        let settings = |rate: &'static str| Settings::from([("rate".into(), rate.into())]);
        let with_limit =
            |rate| Settings::from_iter(settings(rate).into_iter().chain([("limit".into(), "[ 7 ]".into())]));
        let raw = ConfigReleases::new(&env.client, "/r", RawSettings).unwrap();
        raw.publish(&with_limit("2")).await.unwrap();
        let releases = ConfigReleases::new(&env.client, "/r", Json::<Rate>::new()).unwrap();
        let followed = raw.follow().unwrap();

        let seen = releases.follow().unwrap().synced().await.unwrap();
        releases.publish_after(&seen, &Rate { rate: 3 }).await.unwrap();
        assert_eq!(followed.caught_up().await.unwrap().value(), Some(&with_limit("3")));

        releases.publish(&Rate { rate: 4 }).await.unwrap();
        assert_eq!(followed.caught_up().await.unwrap().value(), Some(&settings("4")));
    });
}

#[test]
fn an_object_that_takes_the_key_of_another_does_not_get_its_fields() {
    #[derive(Serialize, Deserialize)]
    struct Host {
        host: String,
    }
    type Hosts = BTreeMap<String, Host>;
    let promote = |old: &mut Hosts| {
        let standby = old.remove("standby").unwrap();
        old.insert("primary".into(), standby);
    };
    let swap = |old: &mut Hosts| {
        let mut hosts = old.values_mut();
        std::mem::swap(hosts.next().unwrap(), hosts.next().unwrap());
    };

    for standby in [r#"{"host":"b"}"#, r#"{"host":"b","x":2}"#] {
        let stored = format!(r#"{{"primary":{{"host":"a","x":1}},"standby":{standby}}}"#);
        assert_refused(&stored, promote, "x");
        assert_refused(&stored, swap, "x");
    }
    // Here it makes no difference whether the objects have moved.
    let equal = r#"{"primary":{"host":"a","x":1},"standby":{"host":"b","x":1}}"#;
    assert_eq!(updated(equal, swap), r#"{"primary":{"host":"b","x":1},"standby":{"host":"a","x":1}}"#);
}

#[test]
fn a_number_that_gets_the_old_value_of_another_has_not_moved() {
    let add_one = |old: &mut BTreeMap<String, Rate>| old.values_mut().for_each(|value| value.rate += 1);

    let stored = r#"{"api":{"rate":2,"x":1},"web":{"rate":3,"x":2}}"#;
    assert_eq!(updated(stored, add_one), r#"{"api":{"rate":3,"x":1},"web":{"rate":4,"x":2}}"#);
    assert_eq!(updated("{\"rate\":2}\r\n", |old: &mut Rate| old.rate += 1), "{\"rate\":3}\r\n");
}

#[test]
fn a_new_variant_keeps_no_field_that_only_the_old_one_reads() {
    #[derive(Serialize, Deserialize)]
    #[serde(tag = "state")]
    enum Job {
        Running {
            host: String,
            #[serde(default, skip_serializing_if = "Option::is_none")]
            error: Option<String>,
        },
        Stopped {
            at: u32,
        },
        Done,
    }
    let stored = r#"{"state":"Running","host":"a","error":null}"#;

    assert_eq!(updated(stored, |old: &mut Job| *old = Job::Stopped { at: 1 }), r#"{"state":"Stopped","at":1}"#);
    assert_eq!(updated(stored, |old: &mut Job| *old = Job::Done), r#"{"state":"Done"}"#);
}

#[test]
fn a_field_that_the_type_only_writes_gets_its_new_value() {
    #[derive(Serialize, Deserialize)]
    struct Cart {
        items: u32,
        #[serde(skip_deserializing)]
        total: u32,
    }

    assert_eq!(updated(r#"{"items":1,"total":5}"#, |old: &mut Cart| old.items = 0), r#"{"items":0,"total":0}"#);
}
