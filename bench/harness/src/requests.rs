//! Encoded requests, for the baseline programs that use no client library.

/// A ping: length 8, xid -2, opcode 11.
pub const PING: &[u8] = &[0, 0, 0, 8, 0xFF, 0xFF, 0xFF, 0xFE, 0, 0, 0, 11];

/// All reads and writes share one xid, because the baselines only count the replies.
const XID: i32 = 1;
const SET_WATCHES_XID: i32 = -8;

const GET_DATA: i32 = 4;
const SET_DATA: i32 = 5;
const SET_WATCHES: i32 = 101;

/// Returns a connect request for a new session.
pub fn handshake() -> Vec<u8> {
    let version = 0_i32.to_be_bytes();
    let last_zxid = 0_i64.to_be_bytes();
    let timeout_ms = 3000_i32.to_be_bytes();
    let session_id = 0_i64.to_be_bytes();
    let password = [0; 16];
    let read_only = [0];
    framed(&[&version, &last_zxid, &timeout_ms, &session_id, &length(&password), &password, &read_only])
}

/// Returns a read without a watch.
pub fn get_data(path: &str) -> Vec<u8> {
    let watch = [0];
    request(XID, GET_DATA, &[&length(path.as_bytes()), path.as_bytes(), &watch])
}

/// Returns a read that sets a watch.
pub fn get_data_and_watch(path: &str) -> Vec<u8> {
    let watch = [1];
    request(XID, GET_DATA, &[&length(path.as_bytes()), path.as_bytes(), &watch])
}

/// Returns an unconditional write.
pub fn set_data(path: &str, data: &[u8]) -> Vec<u8> {
    let any_version = (-1_i32).to_be_bytes();
    request(XID, SET_DATA, &[&length(path.as_bytes()), path.as_bytes(), &length(data), data, &any_version])
}

/// Returns a request that sets data watches.
pub fn set_watches(paths: &[String]) -> Vec<u8> {
    // The last zxid that the client claims to have seen. Nodes that changed later fire at once.
    let relative_zxid = 1_i64.to_be_bytes();
    let count = i32::try_from(paths.len()).expect("the paths fit in a frame").to_be_bytes();
    let list: Vec<u8> = paths.iter().flat_map(|path| [&length(path.as_bytes()), path.as_bytes()].concat()).collect();
    let no_exist_or_child_watches = [0; 8];
    request(SET_WATCHES_XID, SET_WATCHES, &[&relative_zxid, &count, &list, &no_exist_or_child_watches])
}

fn request(xid: i32, op: i32, body: &[&[u8]]) -> Vec<u8> {
    framed(&[&xid.to_be_bytes(), &op.to_be_bytes(), &body.concat()])
}

fn framed(parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    [&length(&body), &body[..]].concat()
}

fn length(bytes: &[u8]) -> [u8; 4] {
    i32::try_from(bytes.len()).expect("requests are small").to_be_bytes()
}

/// Returns the length of the first of these requests, including its length prefix.
pub fn first_len(requests: &[u8]) -> usize {
    4 + u32::from_be_bytes(*requests.first_chunk().expect("there is a request")) as usize
}
