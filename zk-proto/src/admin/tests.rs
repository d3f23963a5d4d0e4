//! Tests the four-letter words, such as `ruok`, with which administrators query a server, and the
//! parsing of their answers.

use super::*;

#[test]
fn every_word_has_four_letters_and_round_trips() {
    for &word in Word::ALL {
        assert_eq!(word.request().len(), 4, "{word}");
        assert_eq!(word.as_str().parse(), Ok(word));
        assert!(word.about().ends_with('.'), "{word}");
    }
    assert!(Word::ALL.is_sorted());
    // Servers know `stmk`, but it takes an argument, which `request` cannot send.
    for unknown in ["", "stmk", "RUOK", "ruok\n", "srvr "] {
        assert_eq!(unknown.parse::<Word>(), Err(UnknownWord), "{unknown:?}");
    }
}

#[test]
fn refusals_name_their_reason() {
    let table: [(&[u8], NoAnswer); 7] = [
        (b"", NoAnswer::Silence),
        // The wording since 3.5.3, and the older one.
        (b"mntr is not executed because it is not in the whitelist.\n", NoAnswer::NotAllowed),
        (b"mntr is not executed because it is not on the whitelist.\n", NoAnswer::NotAllowed),
        // The wording of ZooKeeper, and that of ClickHouse Keeper.
        (b"This ZooKeeper instance is not currently serving requests\n", NoAnswer::NotServing),
        (b"This instance is not currently serving requests", NoAnswer::NotServing),
        // Begins like a TLS alert.
        (b"\x15\x03\x03\xff", NoAnswer::NotText),
        (b"HTTP/1.1 400 Bad Request\r\n\r\n", NoAnswer::Http),
    ];

    for (received, why) in table {
        assert_eq!(Word::Mntr.answer(received), Err(why));
    }
}

#[test]
fn answers_in_an_unexpected_format_are_text() {
    for &word in Word::ALL {
        let text = "imok, but differently";
        assert_eq!(word.answer(text.as_bytes()), Ok(Answer::Text(text.into())), "{word}");
    }
    // The regular answer to `ruok` has nothing to parse, so it is text too.
    assert_eq!(Word::Ruok.answer(b"imok"), Ok(Answer::Text("imok".into())));
}

#[test]
fn isro_answers_with_two_letters() {
    assert_eq!(Word::Isro.answer(b"ro"), Ok(Answer::ReadOnly(true)));
    assert_eq!(Word::Isro.answer(b"rw"), Ok(Answer::ReadOnly(false)));
    // A server that is not serving requests answers "null".
    assert_eq!(Word::Isro.answer(b"null"), Ok(Answer::Text("null".into())));
}
