//! A program that writes a JSON value back keeps the fields that its type does not know.

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::prelude::*;

#[derive(Clone, Serialize, Deserialize)]
struct Rate {
    rate: u32,
}

/// Returns the data of a node that contained `stored`, after an `update` with `edit`.
fn updated<T: Serialize + DeserializeOwned + Send + Sync + 'static>(stored: &str, edit: fn(&mut T)) -> Bytes {
    run(async |env| {
        env.client.create("/v", stored).await.unwrap();
        let value = SharedValue::new(&env.client, "/v", Json::<T>::new()).unwrap();
        let change = |mut old: Option<T>| {
            edit(old.as_mut()?);
            old
        };
        value.update(change).await.unwrap();
        env.data("/v").unwrap()
    })
}

#[test]
fn unknown_fields_stay_as_they_were_written() {
    let stored = "\u{feff}{ \"rate\": 2,\r\n \"id\": 123456789012345678901234567890 }";

    assert_eq!(updated(stored, |old: &mut Rate| old.rate += 1), r#"{"rate":3,"id":123456789012345678901234567890}"#);
}

#[test]
fn fields_that_the_program_removes_or_renames_do_not_come_back() {
    #[derive(Serialize, Deserialize)]
    struct Renamed {
        #[serde(alias = "old")]
        new: u32,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        note: Option<String>,
    }
    let map = r#"{"a":{"rate":1,"x":1},"b":{"rate":2,"x":2}}"#;

    assert_eq!(updated(r#"{"old":1,"note":"a","x":2}"#, |old: &mut Renamed| old.note = None), r#"{"new":1,"x":2}"#);
    assert_eq!(updated(map, |old: &mut BTreeMap<String, Rate>| _ = old.remove("a")), r#"{"b":{"rate":2,"x":2}}"#);
}

#[test]
fn an_element_of_a_list_keeps_its_own_fields() {
    let list = r#"[{"rate":1,"x":1},{"rate":2,"x":2}]"#;

    assert_eq!(updated(list, |old: &mut Vec<Rate>| old.reverse()), r#"[{"rate":2,"x":2},{"rate":1,"x":1}]"#);
    assert_eq!(updated(list, |old: &mut Vec<Rate>| _ = old.remove(0)), r#"[{"rate":2,"x":2}]"#);
    assert_eq!(updated(list, |old: &mut Vec<Rate>| old[0].rate = 5), r#"[{"rate":5,"x":1},{"rate":2,"x":2}]"#);
}

#[derive(Serialize, Deserialize)]
struct Host {
    name: String,
    load: u32,
}

#[test]
fn a_changed_element_is_recognized_by_its_first_field() {
    let list = r#"[{"name":"a","load":1,"port":1},{"name":"b","load":2,"port":2}]"#;
    let change_and_sort = |hosts: &mut Vec<Host>| {
        hosts.iter_mut().for_each(|host| host.load = 10 - host.load);
        hosts.sort_by_key(|host| host.load);
        hosts.push(Host { name: "c".into(), load: 0 });
    };

    let expected = r#"[{"name":"b","load":8,"port":2},{"name":"a","load":9,"port":1},{"name":"c","load":0}]"#;
    assert_eq!(updated(list, change_and_sort), expected);
}

#[test]
fn a_new_element_does_not_get_the_fields_of_the_one_that_it_replaces() {
    let list = r#"[{"name":"a","load":1,"port":1},{"name":"b","load":2,"port":2}]"#;
    let replace_one = |hosts: &mut Vec<Host>| hosts[1] = Host { name: "c".into(), load: 0 };
    let replace_all = |hosts: &mut Vec<Host>| hosts.iter_mut().for_each(|host| host.name.push('2'));

    assert_eq!(updated(list, replace_one), r#"[{"name":"a","load":1,"port":1},{"name":"c","load":0}]"#);
    assert_eq!(updated(list, replace_all), r#"[{"name":"a2","load":1},{"name":"b2","load":2}]"#);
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

    assert_eq!(updated(r#"{"timeout":30,"db":{"timeout":null}}"#, |_: &mut Service| {}), r#"{"db":{},"timeout":30}"#);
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
