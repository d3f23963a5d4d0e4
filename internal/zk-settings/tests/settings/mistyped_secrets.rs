//! No message shows a password, however its file was mistyped. A seeded property test.

use zk_settings::{Sasl, Settings, SettingsError};
use zk_testing::Rng;

/// The parts of the passwords below. No key, and no other value, contains one of them.
const SECRET_PARTS: [&str; 2] = ["Xq7Zv", "Jw9Kb"];

const PASSWORDS: [&str; 5] = ["Xq7ZvJw9Kb", "Xq7ZvJw9Kb==", "Xq7Zv=Jw9Kb", "Xq7Zv Jw9Kb", "Xq7Zv.ssl:Jw9Kb"];

const PROPERTIES: &str = "\
zookeeper.connect=zk1:2281,zk2:2281/app
zookeeper.ssl.keyStore.password=PASSWORD
zookeeper.client.secure=true
zookeeper.ssl.keyStore.location=/missing/client.p12
zookeeper.ssl.truststore.password = PASSWORD
zookeeper.request.timeout=5000
";

const JAAS: &str = r#"Client {
    org.apache.zookeeper.server.auth.DigestLoginModule required
    username="bob"
    password="PASSWORD"
    user_bob="PASSWORD"
    debug=true;
};
"#;

/// Makes one typing mistake: it deletes, replaces or inserts a few characters. Half of the mistakes
/// are at a separator or a line break.
fn mistype(text: &mut Vec<u8>, rng: &mut Rng) {
    const TYPED: &[u8] = b"-_+.,;:= \t\n\"'\\/#{}dsx0";
    let marks: Vec<_> = (0..text.len()).filter(|&index| b"=\n\"".contains(&text[index])).collect();
    let mut below = |limit| rng.below(limit);
    let last = if below(2) == 0 { marks[below(marks.len())] } else { below(text.len()) };
    let deleted = [0, 1, 1, 1, 2, 5][below(6)];
    let typed = (deleted == 0 || below(2) == 0).then(|| TYPED[below(TYPED.len())]);
    text.splice((last + 1).saturating_sub(deleted)..last + 1, typed);
}

#[track_caller]
fn assert_no_message_shows_a_password(
    template: &str,
    max_mistakes: u64,
    read: impl Fn(&[u8]) -> Result<(), SettingsError>,
) {
    let mut errors = 0;
    for seed in 0..30_000 {
        let mut rng = Rng::new(seed);
        let mut text = template.replace("PASSWORD", PASSWORDS[seed as usize % PASSWORDS.len()]).into_bytes();
        (0..=seed % max_mistakes).for_each(|_| mistype(&mut text, &mut rng));

        let Err(error) = read(&text) else { continue };

        errors += 1;
        let message = error.to_string();
        let is_shown = SECRET_PARTS.iter().any(|part| message.contains(part));
        assert!(!is_shown, "seed {seed}: {message}\n{}", String::from_utf8_lossy(&text));
    }
    assert!(errors > 10_000, "only {errors} files were refused");
}

#[test]
fn no_message_about_properties_shows_a_password() {
    assert_no_message_shows_a_password(PROPERTIES, 3, |text| Settings::from_properties(text).map(drop));
}

/// The error names the store's location. That could show a password only if a line break is lost
/// and the password's key is mistyped as well.
#[test]
fn no_message_about_a_missing_key_store_shows_a_password() {
    assert_no_message_shows_a_password(PROPERTIES, 1, |text| Settings::from_properties(text)?.builder().map(drop));
}

#[test]
fn no_message_about_a_jaas_file_shows_a_password() {
    assert_no_message_shows_a_password(JAAS, 3, |text| Sasl::from_jaas(text, "Client").map(drop));
}
