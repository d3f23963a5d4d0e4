//! A value that is written through a recipe is read back unchanged.
//!
//! The first input byte selects the recipe. The rest supplies the value.

use arbitrary::{Arbitrary, Unstructured};
use bytes::Bytes;
use zk_proto::{
    client::Client,
    recipes::{
        AtomicNumber, ConfigReleases, Group, GroupLayout, IdQueue, NumberLayout, PriorityLayout, PriorityQueue, Queue,
        QueueLayout, RawSettings, Settings, SharedMap, SharedValue, Utf8,
        discovery::{Discovery, ServiceInstance},
    },
};

use super::recipes::ClientAndServer;

/// Arbitrary fields, from which each recipe builds its value.
#[derive(Arbitrary, Debug)]
struct Fields {
    text: String,
    other_text: String,
    data: Vec<u8>,
    number: i64,
    /// Selects the node format, such as Curator's or kazoo's.
    layout: u8,
    port: Option<u16>,
}

type Error = Box<dyn std::error::Error>;

/// Checks one input.
pub fn check(data: &[u8]) {
    let Some((&choice, value)) = data.split_first() else { return };
    // An input that is too short for a value is not a failure.
    let Ok(fields) = Fields::arbitrary_take_rest(Unstructured::new(value)) else { return };
    let mut pair = ClientAndServer::new();
    let client = pair.client.clone();
    // A value that a recipe refuses is not a failure either.
    let _ = pair.block_on(choice, write_and_read(&client, choice, &fields));
}

/// Runs the check that `choice` selects. A check ends early if its write was not confirmed. The
/// checks themselves use `choice` only in their failure messages.
async fn write_and_read(client: &Client, choice: u8, fields: &Fields) -> Result<(), Error> {
    match choice % 8 {
        0 => check_shared_value(client, choice, fields).await,
        1 => check_queue(client, choice, fields).await,
        2 => check_priority_queue(client, choice, fields).await,
        3 => check_id_queue(client, choice, fields).await,
        4 => check_atomic_number(client, choice, fields).await,
        5 => check_group(client, choice, fields).await,
        6 => check_discovery(client, choice, fields).await,
        _ => check_releases_and_map(client, choice, fields).await,
    }
}

async fn check_shared_value(client: &Client, choice: u8, fields: &Fields) -> Result<(), Error> {
    let Fields { text, .. } = fields;
    let value = SharedValue::new(client, "/r", Utf8)?;
    value.set(text).await?;
    let seen = value.synced().await?;
    assert!(seen.value() == Some(text), "recipe {choice}: read back {seen:?} for {fields:?}");
    Ok(())
}

async fn check_queue(client: &Client, choice: u8, fields: &Fields) -> Result<(), Error> {
    let Fields { data, layout, .. } = fields;
    let layouts = [QueueLayout::Native, QueueLayout::Simple, QueueLayout::Kazoo, QueueLayout::Curator];
    let queue = Queue::new(client, "/r")?.layout(layouts[usize::from(layout % 4)]);
    queue.put(data).await?;
    let taken = queue.try_take().await?.map(|taken| taken.into_item());
    // Curator's format can pack several items into a node, as its *parts*. Whatever bytes `data`
    // has, it must come back as a single part.
    assert!(
        taken.as_ref().is_some_and(|item| item.data() == *data && item.parts().len() == 1),
        "recipe {choice}: read back {taken:?} for {fields:?}"
    );
    Ok(())
}

async fn check_priority_queue(client: &Client, choice: u8, fields: &Fields) -> Result<(), Error> {
    let Fields { data, number, layout, .. } = fields;
    let (layout, range) = match layout % 3 {
        0 => (PriorityLayout::Native, i32::MIN..=i32::MAX),
        1 => (PriorityLayout::Curator, i32::MIN..=i32::MAX),
        _ => (PriorityLayout::Kazoo, 0..=999),
    };
    let queue = PriorityQueue::new(client, "/r")?.layout(layout);
    // The two halves of `number` are the priorities of two items.
    let [first, second] = [*number as i32, (*number >> 32) as i32];
    for priority in [first, second] {
        queue.put(priority, data).await?;
    }
    // The smaller number is taken first. A layout clamps priorities to the range that it can store.
    let expected = first.min(second).clamp(*range.start(), *range.end());
    let taken = queue.try_take().await?.map(|taken| taken.into_item());
    let is_expected = |item: &zk_proto::recipes::Item| item.data() == *data && item.priority() == Some(expected);
    assert!(taken.as_ref().is_some_and(is_expected), "recipe {choice}: read back {taken:?} for {fields:?}");
    Ok(())
}

async fn check_id_queue(client: &Client, choice: u8, fields: &Fields) -> Result<(), Error> {
    let Fields { text, data, .. } = fields;
    let queue = IdQueue::new(client, "/r")?;
    queue.put(text, data).await?;
    let removed = queue.remove(text).await?;
    assert!(removed == 1, "recipe {choice}: removed {removed} items instead of 1, for {fields:?}");
    Ok(())
}

async fn check_atomic_number(client: &Client, choice: u8, fields: &Fields) -> Result<(), Error> {
    let Fields { number, layout, .. } = fields;
    let layouts = [NumberLayout::CuratorLong, NumberLayout::CuratorInt, NumberLayout::Decimal];
    let counter = AtomicNumber::new(client, "/r")?.layout(layouts[usize::from(layout % 3)]);
    counter.set(*number).await?;
    let read = counter.get().await?;
    assert!(read == *number, "recipe {choice}: read back {read:?} for {fields:?}");
    Ok(())
}

async fn check_group(client: &Client, choice: u8, fields: &Fields) -> Result<(), Error> {
    let Fields { text, data, .. } = fields;
    let group = Group::new(client, "/r")?.layout(GroupLayout::Curator);
    let membership = group.join(text, data)?;
    membership.joined().await?;
    let view = group.members()?.synced().await?;
    assert!(
        view.by_id(text).any(|member| member.payload().is_ok_and(|payload| payload == data)),
        "recipe {choice}: read back {view:?} for {fields:?}"
    );
    Ok(())
}

async fn check_discovery(client: &Client, choice: u8, fields: &Fields) -> Result<(), Error> {
    let Fields { text, other_text, number, port, .. } = fields;
    let mut instance = ServiceInstance::new("svc", text).address(other_text).registered_at_ms(*number);
    instance.port = *port;
    instance.uri_spec = other_text.parse().ok();
    let discovery = Discovery::new(client, "/r")?;
    let registration = discovery.register(&instance)?;
    registration.registered().await?;
    let view = discovery.directory("svc")?.synced().await?;
    assert!(
        view.iter().flatten().any(|found| found.instance == instance),
        "recipe {choice}: read back {view:?} for {fields:?}"
    );
    Ok(())
}

async fn check_releases_and_map(client: &Client, choice: u8, fields: &Fields) -> Result<(), Error> {
    let Fields { text, other_text, data, .. } = fields;
    let settings = Settings::from([(text.clone(), Bytes::from(data.clone())), (other_text.clone(), Bytes::new())]);
    let releases = ConfigReleases::new(client, "/r", RawSettings)?;
    releases.publish(&settings).await?;
    let seen = releases.follow()?.synced().await?;
    assert!(seen.value() == Some(&settings), "recipe {choice}: read back {seen:?} for {fields:?}");

    let map = SharedMap::new(client, "/map", Utf8)?;
    map.set(text, other_text).await?;
    let seen = map.synced().await?;
    assert!(seen.get(text) == Ok(Some(other_text)), "recipe {choice}: read back {seen:?} for {fields:?}");
    Ok(())
}
