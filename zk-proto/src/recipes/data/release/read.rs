//! Reads all settings of a release, and verifies them against its [`Manifest`].

use std::collections::VecDeque;

use super::{
    codec::Settings,
    layout::{self, Manifest, ReleaseState},
};
use crate::{
    client::{Client, Error, for_recipes::WindowShare},
    code::ErrorCode,
    recipes::{data::value::CodecError, nodes::cleanup::child},
};

/// `WindowShare` allows more reads in flight while replies are small. This caps their number,
/// because the next settings may be large.
const MAX_READS_IN_FLIGHT: usize = 256;

/// Reads the release at the path `release`. Returns `Ok(Err(_))` if it is missing, incomplete or
/// damaged.
///
/// # Errors
///
/// Those of the client and of the server, except for a missing node.
pub(super) async fn read_settings(client: &Client, release: &str) -> Result<Result<Settings, CodecError>, Error> {
    match read_and_verify(client, release).await {
        Err(error) if error.is_server_code(ErrorCode::NoNode) => {
            Ok(Err(CodecError::new(format!("{release} does not exist (any more)"))))
        }
        result => result,
    }
}

async fn read_and_verify(client: &Client, release: &str) -> Result<Result<Settings, CodecError>, Error> {
    let unreadable = |why: String| Ok(Err(CodecError::new(format!("{release} {why}"))));
    let (data, _) = client.get_data(release).await?;
    let manifest = match ReleaseState::decode(&data) {
        Some(ReleaseState::Published(manifest)) => manifest,
        Some(ReleaseState::Writing) => return unreadable("is not complete".into()),
        Some(ReleaseState::Leaving) => return unreadable("is being deleted".into()),
        None => return unreadable("is not the node of a release".into()),
    };
    let settings = match read_children(client, release).await? {
        ChildNodes::Settings(settings) => settings,
        ChildNodes::InvalidName(name) => {
            return unreadable(format!("contains {name:?}, which is not the name of a setting"));
        }
    };
    if Manifest::of(&settings) != manifest {
        return unreadable(format!(
            "has {} settings, which are not the {} that it was published with",
            settings.len(),
            manifest.settings
        ));
    }
    Ok(Ok(settings))
}

enum ChildNodes {
    Settings(Settings),
    InvalidName(String),
}

async fn read_children(client: &Client, release: &str) -> Result<ChildNodes, Error> {
    let (names, _) = client.get_children(release).await?;
    let mut settings = Settings::new();
    let mut unrequested = Vec::from_iter(&names).into_iter();
    let mut reads = VecDeque::new();
    // `share` limits the reads in flight.
    let mut share = WindowShare::default();
    loop {
        let limit = share.limit(client, reads.len()).min(MAX_READS_IN_FLIGHT);
        // Reads that are queued together can be batched, so wait until half of the limit is free.
        let room = if reads.len() <= limit / 2 { limit - reads.len() } else { 0 };
        for name in unrequested.by_ref().take(room) {
            reads.push_back((name, client.get_data(&child(release, name)).enqueue()));
        }
        let Some((name, read)) = reads.pop_front() else { break };
        let Some(key) = layout::key(name) else {
            return Ok(ChildNodes::InvalidName(name.to_string()));
        };
        let (data, _) = match read.await {
            // The server was overloaded. Retry this read on its own.
            Err(error) if error.is_server_code(ErrorCode::ThrottledOp) => {
                client.get_data(&child(release, name)).retry_throttled().await?
            }
            read => read?,
        };
        share.note_reply(data.len());
        settings.insert(key, data);
    }
    Ok(ChildNodes::Settings(settings))
}
