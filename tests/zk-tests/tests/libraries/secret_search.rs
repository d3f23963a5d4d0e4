//! Collects everything that a program could print, and searches it for secrets.

use std::{error::Error, fmt::Debug};

/// The length of the pieces of a secret that count as a leak. A piece starts at every fourth byte,
/// so any 8 + 3 consecutive bytes of the secret contain a whole piece.
const MIN_LEAK_BYTES: usize = 8;

/// The text that a program could print.
#[derive(Default)]
pub(crate) struct Printed {
    pub(crate) text: String,
}

impl Printed {
    pub(crate) fn add_debug(&mut self, value: &dyn Debug) {
        self.text.push_str(&format!("{value:?}\n{value:#?}\n"));
    }

    pub(crate) fn add_error(&mut self, error: &dyn Error) {
        let mut next = Some(error);
        while let Some(error) = next {
            self.text.push_str(&format!("{error}\n"));
            self.add_debug(&error);
            next = error.source();
        }
    }

    #[track_caller]
    pub(crate) fn add_expected_error<T>(&mut self, result: Result<T, impl Error>) {
        match result {
            Ok(_) => panic!("expected an error, got Ok"),
            Err(error) => self.add_error(&error),
        }
    }

    #[track_caller]
    pub(crate) fn assert_no_leak_of(&self, secret: &[u8]) {
        assert!(!leaks_secret(&self.text, secret), "{}", self.text);
    }
}

/// Returns whether a text shows a part of a secret: as it is, as a list of numbers, or in
/// hexadecimal.
pub(crate) fn leaks_secret(text: &str, secret: &[u8]) -> bool {
    assert!(secret.len() >= MIN_LEAK_BYTES, "the secret is too short to search for");
    // Without whitespace, `{:?}` and `{:#?}` print the items of a list alike.
    let dense: String = text.chars().filter(|c| !c.is_whitespace()).collect::<String>().to_lowercase();
    secret.windows(MIN_LEAK_BYTES).step_by(MIN_LEAK_BYTES / 2).any(|piece| {
        let numbers = piece.iter().map(u8::to_string).collect::<Vec<_>>().join(",");
        let digits: String = piece.iter().map(|byte| format!("{byte:02x}")).collect();
        let is_text = std::str::from_utf8(piece).is_ok_and(|piece| text.contains(piece));
        is_text || dense.contains(&numbers) || dense.contains(&digits)
    })
}

#[test]
fn a_secret_is_found_however_it_is_printed() {
    let secret = b"swordfish and chips";
    for text in [
        "it is swordfish!".to_owned(),
        format!("{secret:?}"),
        format!("{secret:#?}"),
        format!("{:x?}", &secret[4..16]).replace(", ", ""),
        format!("{:?}", bytes::Bytes::from_static(&secret[6..])),
    ] {
        assert!(leaks_secret(&text, secret), "{text}");
    }
    // These fragments are too short to count. The numbers are the bytes of "swo".
    assert!(!leaks_secret("a sword, a fish, and 115, 119, 111", secret));
}
