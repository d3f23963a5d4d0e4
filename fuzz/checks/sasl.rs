//! Whatever tokens a server sends, the DIGEST-MD5 exchange terminates and never sends the password.
//!
//! The input is a list of tokens, each prefixed with a length byte. After a length byte of 255, the
//! next byte is added to the length.

use bytes::Bytes;
use zk_proto::{
    Server,
    sasl::{DigestMd5, Factory, Step, digest_md5::Directives},
};

const PASSWORD: &str = "correct horse battery staple";

/// Checks one input.
pub fn check(data: &[u8]) {
    // The client echoes parts of the challenge, so skip inputs that contain the password, even if
    // backslash escapes interrupt it.
    let unquoted: Vec<u8> = data.iter().copied().filter(|byte| *byte != b'\\').collect();
    if contains(&unquoted, PASSWORD.as_bytes()) {
        return;
    }
    let server: Server = "zk1:2181".parse().expect("a server");
    let random_bytes = [7; 16];
    let mut mechanism = DigestMd5::new("bob", PASSWORD).start(&server, random_bytes);
    assert!(check_step(mechanism.step(None)), "the exchange does not start");
    let mut rounds = 0;
    for token in tokens(data) {
        if let Ok(directives) = Directives::parse(&token) {
            // Parsing only removes quotes and escapes, so a value cannot outgrow its token.
            assert!(directives.all("nonce").all(|nonce| nonce.len() <= token.len()));
        }
        let continues = check_step(mechanism.step(Some(token)));
        rounds += 1;
        // A server sends two tokens: the challenge, and its proof that it knows the password.
        if rounds >= 2 {
            assert!(!continues, "the exchange does not terminate");
        }
    }
}

/// Checks a step, and returns whether the exchange continues after it.
fn check_step(step: Step) -> bool {
    match step {
        Step::Send(token) | Step::SendLast(token) => {
            assert!(!contains(&token, PASSWORD.as_bytes()), "the password is on the wire");
            // A generous bound: a server must not be able to provoke a huge response.
            assert!(token.len() < 16 << 10, "{} bytes", token.len());
            true
        }
        Step::Fail(reason) | Step::Abort(reason) => {
            assert!(!reason.0.is_empty() && !reason.0.contains(PASSWORD));
            false
        }
        // `Done` means that the server has proved that it knows the password. The fuzzer cannot
        // compute that proof.
        Step::Done => panic!("accepted a server that does not know the password"),
        other => panic!("unexpected variant: {other:?}"),
    }
}

fn tokens(mut data: &[u8]) -> Vec<Bytes> {
    let mut tokens = Vec::new();
    while !data.is_empty() {
        let (len, rest) = split_length(data);
        let (token, after) = rest.split_at(len.min(rest.len()));
        tokens.push(Bytes::copy_from_slice(token));
        data = after;
    }
    tokens
}

/// Returns a token's length, and the input after its length bytes.
fn split_length(mut data: &[u8]) -> (usize, &[u8]) {
    let mut len = 0;
    while let Some((&byte, rest)) = data.split_first() {
        len += usize::from(byte);
        data = rest;
        if byte < 255 {
            break;
        }
    }
    (len, data)
}

fn contains(text: &[u8], word: &[u8]) -> bool {
    text.windows(word.len()).any(|window| window == word)
}
