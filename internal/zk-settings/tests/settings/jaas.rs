//! Parsing SASL logins from `jaas.conf`.

use std::assert_matches;

use zk_settings::{Sasl, SettingsError};

use crate::support::{assert_error_contains, encoding_variants};

const DIGEST: &str = "org.apache.zookeeper.server.auth.DigestLoginModule required";
const KERBEROS: &str = "com.sun.security.auth.module.Krb5LoginModule required";

fn parse_client_section(module: &str, options: &str) -> Result<Sasl, SettingsError> {
    Sasl::from_jaas(format!("Client {{\n{module} {options};\n}};").as_bytes(), "Client")
}

fn bob(password: &str) -> Sasl {
    Sasl::DigestMd5 { user: "bob".into(), password: password.into() }
}

#[test]
fn encoding_and_line_endings_do_not_matter() {
    // Kafka's `PlainLoginModule` only supplies a user and password, so the login is DIGEST-MD5.
    let text = r#"/* For the broker: Client { }; **/
KafkaServer { a.Module required key="${set.by.the.broker}"; b.Module optional; };
Client {
    org.apache.kafka.common.security.plain.PlainLoginModule REQUIRED // a comment
    username=bob
    password="größe // 1";
};
"#;
    for contents in encoding_variants(text) {
        assert_eq!(Sasl::from_jaas(&contents, "Client"), Ok(bob("größe // 1")), "{contents:?}");
    }
}

#[test]
fn values_are_read_as_java_reads_them() {
    for (written, password) in [
        (r#""a\"b\\c\d\t""#, "a\"b\\cd\t"),
        // Octal escapes end at `\377`, so `\477` is `\47` followed by `7`.
        (r#""\101\60\477""#, "A0'7"),
        ("a1.b-c$_*", "a1.b-c$_*"),
        (r#""""#, ""),
        // Neither `${{…}}` nor an unclosed `${` is expanded.
        (r#""${{a}}b${c""#, "${{a}}b${c"),
        // `${/}` is Java's shorthand for the file separator.
        (r#""a${/}""#, &format!("a{}", std::path::MAIN_SEPARATOR)),
        // Of a repeated option, the last value counts.
        ("old password=new", "new"),
    ] {
        assert_eq!(
            parse_client_section(DIGEST, &format!("username=\"bob\" password={written}")),
            Ok(bob(password)),
            "{written}"
        );
    }
}

#[test]
fn kerberos_has_a_keytab_or_a_cache() {
    let login = |options| match parse_client_section(KERBEROS, options).unwrap() {
        Sasl::Kerberos(login) => [login.principal, login.keytab, login.ticket_cache].map(Option::unwrap_or_default),
        other => panic!("{other:?}"),
    };

    // Each result is `[principal, keytab, ticket cache]`, with "" for an unset value.
    assert_eq!(login(r#"useKeyTab=true keyTab="file:/a" renewTGT=true principal="bob@A""#), ["bob@A", "/a", ""]);
    assert_eq!(login(r#"useTicketCache="true" ticketCache="/b" renewTicket=true"#), ["", "", "/b"]);
    assert_eq!(login("useKeyTab=false useTicketCache=true storeKey=true renewTGT=false"), ["", "", ""]);
}

#[test]
fn a_keytab_needs_the_kerberos_feature_but_no_environment_variable() {
    let mut settings = crate::support::toml("servers = 'a'");
    settings.sasl = parse_client_section(KERBEROS, r#"useKeyTab=true keyTab="/a.keytab""#).ok();

    if cfg!(feature = "kerberos") {
        // The path in `jaas.conf` is enough: `KRB5_CLIENT_KTNAME` need not be set as well.
        assert_eq!(settings.builder().err(), None);
    } else {
        assert_error_contains(settings.builder(), &["feature `kerberos`"]);
    }
}

#[test]
fn errors_name_the_line_of_unsupported_modules_and_options() {
    struct Case {
        module: &'static str,
        options: &'static str,
        message: &'static str,
    }
    for Case { module, options, message } in [
        Case { module: "com.example.LdapModule required", options: "", message: "this login module" },
        Case { module: DIGEST, options: "username=a password=b tokenauth=true", message: "an option is unknown" },
        // `user_bob` is how a server's section lists its users.
        Case { module: DIGEST, options: "user_bob=secret", message: "username: this option is missing" },
        Case { module: DIGEST, options: r#"username=a password="${secret}""#, message: "password: it has a ${…}" },
        Case { module: DIGEST, options: "username=a password=b; other.Module optional", message: "a second" },
        // Option names are case-sensitive, so `useKeytab` is unknown.
        Case { module: KERBEROS, options: "useKeyTab=true useKeytab=true", message: "an option is unknown" },
        Case { module: KERBEROS, options: "useKeyTab=yes", message: "useKeyTab: expected true or false" },
        Case { module: KERBEROS, options: "useKeyTab=true useFirstPass=true", message: "useFirstPass: only false" },
        Case { module: KERBEROS, options: "useKeyTab=true isInitiator=false", message: "isInitiator: only true" },
        Case { module: KERBEROS, options: "useTicketCache=true keyTab=a", message: "keyTab: it needs useKeyTab" },
        Case {
            module: KERBEROS,
            options: "useKeyTab=true ticketCache=a",
            message: "ticketCache: it needs useTicketCache",
        },
        // Without a keytab or a ticket cache, Java would prompt for a password.
        Case { module: KERBEROS, options: "principal=bob", message: "asking for a password" },
    ] {
        println!("{module} {options}");
        assert_error_contains(parse_client_section(module, options), &["jaas.conf, line 2: ", message]);
    }
}

#[test]
fn an_unknown_option_has_its_own_line() {
    assert_error_contains(parse_client_section(KERBEROS, "useKeyTab=true\n\nuseKeytab=true"), &["line 4: an option"]);
}

#[test]
fn a_syntax_error_has_its_line() {
    for (text, message) in [
        ("Client {\na required b=\"c\"\n};", "line 3: expected an option, or ;"),
        ("Client {\na required;\n}", "line 3: expected ; after the } of a section, but the file ends"),
        ("Client {\na b=c; };", "line 2: expected required"),
        // Java accepts an unquoted word as a value, but not a number, or single quotes.
        ("Client { a required\nb=1234; };", "line 2: expected a value in double quotes"),
        ("Client { a required\nb='c'; };", "line 2: expected a value in double quotes"),
        ("/*\n*/ # a\nClient { };", "line 2: expected the name of a section; a comment begins with //"),
        ("Client { };\nClient { };", "line 2: an earlier section"),
        // Section names are case-sensitive, and an empty section counts as missing.
        ("client { a required; };", "no section Client"),
        ("Client { };", "no section Client"),
    ] {
        assert_error_contains(Sasl::from_jaas(text.as_bytes(), "Client"), &[message]);
    }
}

#[test]
fn tickets_that_cannot_be_renewed_cause_a_warning() {
    let directory = crate::support::Directory::new("renewal");
    let mut settings = zk_settings::Settings::default();
    let text = format!("Client {{ {KERBEROS} useTicketCache=true renewTGT=true; }};");
    settings.jaas = Some(directory.write("jaas.conf", text));

    let settings = settings.resolve().unwrap();

    assert_matches!(settings.sasl, Some(Sasl::Kerberos(_)));
    assert!(settings.warnings()[0].reason().starts_with("renewTGT: this client cannot renew"));
}

#[test]
fn only_a_value_that_the_client_uses_must_be_utf_8() {
    let in_latin_1 = |password: &str| {
        let text = format!(
            "// Jörg\n/* café */ Server {{ a.Module required user_jörg=\"größe\"; }};\n\
             Client {{ {DIGEST} serviceName=\"café\" username=bob\npassword=\"{password}\"; }};"
        );
        Sasl::from_jaas(&Vec::from_iter(text.chars().map(|character| u8::try_from(character).unwrap())), "Client")
    };

    assert_eq!(in_latin_1("secret"), Ok(bob("secret")));
    assert_error_contains(in_latin_1("größe"), &["line 4: ", "save the file as UTF-8"]);
}
