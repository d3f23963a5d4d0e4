//! Tests which security setting wins when two sources, called *layers*, disagree.
//!
//! For example, if the environment names a CA file and the TOML file names a trust store, only the
//! CA file must remain.

use zk_settings::{Settings, SettingsError};

use crate::{
    security_settings::{
        ACCEPT_COMMON_NAME, ACL, ALIAS, AUTH, BARE_TRUST_STORE, CA, CERT, CREATOR_ACL, CRL, IMPLYING_TLS, JAAS,
        JAVA_TRUST_STORE, KEY_STORE, NAME_CHECK, NO_NAME_CHECK, PASSWORDS, REFUSE_COMMON_NAME, REQUIRING_CREDENTIALS,
        SASL, SASL_OFF, SASL_ON, SUITES, Setting, TLS_NAME, TLS_OFF, TLS_ON, VERSIONS,
    },
    support::{Directory, assert_error_contains, toml},
};

/// A source of settings.
#[derive(Clone, Copy, Debug)]
enum Layer {
    Code,
    Environment,
    File,
    Properties,
}

/// In order of precedence, the highest first.
const LAYERS: [Layer; 4] = [Layer::Code, Layer::Environment, Layer::File, Layer::Properties];

impl Setting {
    /// Returns an empty text if the layer's format cannot express this setting.
    fn text_in(self, layer: Layer) -> &'static str {
        match layer {
            Layer::Code | Layer::File => self.toml,
            Layer::Environment => self.env,
            Layer::Properties => self.property,
        }
    }
}

/// Replaces `<value>` by `value`, and `<jaas_file>` by the path of a new `jaas.conf` whose user
/// name is `value`.
fn expand_placeholders(directory: &Directory, template: &str, value: &str) -> String {
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
    let jaas_file = directory.write(value, format!("Client {{ {module} username={value} password=p; }};"));
    // In a properties file, the backslashes of a Windows path would be escapes.
    let jaas_file = jaas_file.display().to_string().replace('\\', "/");
    template.replace("<value>", value).replace("<jaas_file>", &jaas_file)
}

/// Reads lines of the form `NAME=value` as environment variables.
fn from_env_lines(text: &str) -> Settings {
    let variable = |name: &str| text.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix('=')?.into()));
    Settings::from_variables(variable).unwrap()
}

/// Merges `(layer, setting, value)` entries, the highest layer first, and resolves the result.
/// Returns `None` if a layer cannot express its setting.
fn resolve_layers(
    directory: &Directory,
    entries: &[(Layer, Setting, &str)],
) -> Option<Result<Settings, SettingsError>> {
    let mut merged = Settings::default();
    for (layer, setting, value) in entries {
        let text = expand_placeholders(directory, setting.text_in(*layer), value);
        if text.is_empty() {
            return None;
        }
        match layer {
            Layer::Environment => merged = merged.or(from_env_lines(&text)),
            Layer::Properties => merged.client_config = Some(directory.write("client.properties", &text)),
            Layer::Code | Layer::File => merged = merged.or(toml(&text)),
        }
    }
    Some(merged.resolve().map(with_explicit_tls_flag))
}

/// Sets `tls.enabled` if another TLS setting implies it. Every merge sets that flag, so unmerged
/// settings would otherwise differ from equivalent merged ones.
fn with_explicit_tls_flag(settings: Settings) -> Settings {
    settings.or(Settings::default())
}

/// Puts `higher` above `lower` in every pair of layers that can express them, and asserts
/// `check(merged, higher_only)`.
///
/// `merged` is the result of resolving both settings, and `higher_only` of resolving just `higher`.
fn assert_in_all_layer_pairs(
    directory: &Directory,
    higher: Setting,
    lower: Setting,
    check: impl Fn(Settings, Settings) -> bool,
) {
    let mut pairs = 0;
    for (index, &high_layer) in LAYERS.iter().enumerate() {
        for &low_layer in &LAYERS[index + 1..] {
            let high_entry = (high_layer, higher, "high");
            let low_entry = (low_layer, lower, "low");
            let Some(merged) = resolve_layers(directory, &[high_entry, low_entry]) else { continue };
            let merged = merged.unwrap();
            let higher_only = resolve_layers(directory, &[high_entry]).unwrap().unwrap();
            assert!(
                check(merged.clone(), higher_only),
                "{higher:?} in {high_layer:?} over {lower:?} in {low_layer:?}: {merged:?}"
            );
            pairs += 1;
        }
    }
    assert!(pairs > 0, "no pair of layers can express {higher:?} over {lower:?}");
}

#[test]
fn a_higher_layer_replaces_a_setting_its_alternatives_and_its_opposite() {
    let directory = Directory::new("replaces");
    // Each list has pairs `(higher, lower)` whose merge must equal `higher` alone.
    let same =
        [AUTH, ACL, SASL, JAAS].into_iter().chain(IMPLYING_TLS).chain(PASSWORDS).map(|setting| (setting, setting));
    let alternatives = [
        (ACL, CREATOR_ACL),
        (SASL, JAAS),
        (TLS_ON, TLS_OFF),
        (CA, BARE_TRUST_STORE),
        (CERT, KEY_STORE),
        // An alias names a key in a key store, so it chooses a store instead of PEM files.
        (CERT, ALIAS),
        (TLS_NAME, NO_NAME_CHECK),
        (NAME_CHECK, NO_NAME_CHECK),
        (ACCEPT_COMMON_NAME, REFUSE_COMMON_NAME),
    ];
    let both_ways = alternatives.into_iter().flat_map(|(one, other)| [(one, other), (other, one)]);
    let over_tls_off = IMPLYING_TLS.map(|setting| (setting, TLS_OFF));
    let one_way = [
        // Java properties are the lowest layer, so these pairs have no reverse. Replacing a Java
        // trust store must also drop the `accept_common_name` that it implies.
        (CA, JAVA_TRUST_STORE),
        (BARE_TRUST_STORE, JAVA_TRUST_STORE),
        // A JAAS file turns SASL back on.
        (JAAS, SASL_OFF),
        // The reverse is an error, because `SASL_ON` alone has no credentials.
        (SASL_OFF, SASL_ON),
        // Either value of `accept_common_name` turns the host name check back on. The reverse does
        // not hold: a higher `NO_NAME_CHECK` keeps the lower `accept_common_name`.
        (ACCEPT_COMMON_NAME, NO_NAME_CHECK),
        (REFUSE_COMMON_NAME, NO_NAME_CHECK),
    ];

    for (higher, lower) in same.chain(both_ways).chain(over_tls_off).chain(one_way) {
        assert_in_all_layer_pairs(&directory, higher, lower, |merged, higher_only| {
            merged == higher_only && merged != Settings::default()
        });
    }
}

#[test]
fn a_lower_setting_survives_an_unrelated_higher_one() {
    let directory = Directory::new("stays");
    let independent = [AUTH, ACL, JAAS, TLS_ON, CA, KEY_STORE, CRL, TLS_NAME, VERSIONS, SUITES];

    for lower in independent {
        let lower_only = resolve_layers(&directory, &[(Layer::Code, lower, "low")]).unwrap().unwrap();
        for higher in independent.into_iter().filter(|higher| *higher != lower) {
            // If `merged` still contains `lower`, then applying `lower` again changes nothing.
            assert_in_all_layer_pairs(&directory, higher, lower, |merged, _| {
                lower_only.clone().or(merged.clone()) == merged
            });
        }
    }
}

#[test]
fn only_a_higher_layer_can_turn_off_tls_or_sasl() {
    let directory = Directory::new("switches");

    for lower in IMPLYING_TLS {
        assert_in_all_layer_pairs(&directory, TLS_OFF, lower, |merged, _| !merged.tls.is_enabled());
    }
    for lower in REQUIRING_CREDENTIALS.into_iter().chain([JAAS]) {
        assert_in_all_layer_pairs(&directory, SASL_OFF, lower, |merged, _| merged.sasl.is_none());
    }
    assert_in_all_layer_pairs(&directory, SASL, SASL_OFF, |merged, higher_only| merged.sasl == higher_only.sasl);
}

#[test]
fn a_sasl_setting_is_an_error_unless_some_layer_has_a_login() {
    let directory = Directory::new("login");

    for setting in REQUIRING_CREDENTIALS {
        // The error must name the setting by its TOML key and by its property key.
        let names = [setting.toml, setting.property].map(|text| text.split([' ', '=']).next().unwrap());
        // These settings have no environment variables.
        for layer in [Layer::Code, Layer::File, Layer::Properties] {
            assert_error_contains(resolve_layers(&directory, &[(layer, setting, "a")]).unwrap(), &names);
        }
        // It is still an error if a lower layer turns SASL off.
        assert_error_contains(
            resolve_layers(&directory, &[(Layer::File, setting, "a"), (Layer::Properties, SASL_OFF, "a")]).unwrap(),
            &names,
        );
        assert_in_all_layer_pairs(&directory, JAAS, setting, |merged, higher_only| merged.sasl == higher_only.sasl);
        let with_lower_login =
            resolve_layers(&directory, &[(Layer::File, setting, "a"), (Layer::Properties, JAAS, "a")])
                .unwrap()
                .unwrap();
        // `expand_placeholders` wrote the user `a` and the password `p` to the JAAS file.
        assert_eq!(with_lower_login.sasl, "digest-md5:a:p".parse().ok());
    }
}

#[test]
fn merging_drops_only_the_conflicting_parts_of_the_lower_layer() {
    struct Case {
        higher: &'static str,
        lower: &'static str,
        /// The part of `lower` that stays in effect.
        kept: &'static str,
    }
    for Case { higher, lower, kept } in [
        // A principal is `service/host@REALM`, so the lower one would override the higher service.
        Case { higher: "kerberos.service = 'a'", lower: "kerberos.server_principal = 'b/c'", kept: "" },
        // Here, only the principal's realm conflicts.
        Case {
            higher: "kerberos.server_realm = 'A'",
            lower: "kerberos.server_principal = 'b/c@D'",
            kept: "kerberos.server_principal = 'b/c'",
        },
        // Naming a JAAS section chooses the JAAS file's login, which `sasl` would override.
        Case { higher: "jaas_section = 'a'", lower: "sasl = 'kerberos'", kept: "" },
        // The password belongs to the replaced PEM key, so it must not be tried on the store's key.
        Case { higher: "tls.key_store = 'a'", lower: "tls = { cert = 'b', key = 'b', key_password = 'p' }", kept: "" },
        // The CA replaces the trust store, but not an explicit `accept_common_name`.
        Case {
            higher: "tls.ca = 'a'",
            lower: "tls = { trust_store = 'b', accept_common_name = true }",
            kept: "tls.accept_common_name = true",
        },
        // Without a PEM key beside it, the password may be meant for the store's key.
        Case { higher: "tls.key_store = 'a'", lower: "tls.key_password = 'p'", kept: "tls.key_password = 'p'" },
    ] {
        let expected = with_explicit_tls_flag(toml(&format!("{higher}\n{kept}")));
        assert_eq!(toml(higher).or(toml(lower)), expected, "{higher} over {lower}");
    }
}

#[test]
fn enabling_tls_fails_if_a_lower_layer_lists_only_plain_text_servers() {
    let directory = Directory::new("plain");
    // A server marked `tcp://` never uses TLS. The unmarked server `b` does if TLS is on.
    let all_plain = Setting {
        toml: "servers = 'tcp://<value>'",
        env: "ZK_SERVERS=tcp://<value>",
        property: "zookeeper.connect=tcp://<value>",
    };
    let mixed = Setting {
        toml: "servers = 'tcp://<value>,b'",
        env: "ZK_SERVERS=tcp://<value>,b",
        property: "zookeeper.connect=tcp://<value>,b",
    };
    let fails_for_unused_tls =
        |settings: Settings| settings.builder().is_err_and(|error| error.reason().contains("to no server"));

    for tls in [TLS_ON, CA] {
        // A lower layer must not silently defeat a higher layer's demand for TLS.
        assert_in_all_layer_pairs(&directory, tls, all_plain, |merged, _| fails_for_unused_tls(merged));
        assert_in_all_layer_pairs(&directory, tls, mixed, |merged, _| !fails_for_unused_tls(merged));
        // A higher layer may opt out of TLS, as it may override any other setting.
        assert_in_all_layer_pairs(&directory, all_plain, tls, |merged, _| !fails_for_unused_tls(merged));
    }
}

/// A blank file may mean that the program that wrote it has failed.
#[test]
fn a_file_without_settings_is_refused() {
    let directory = Directory::new("empty");

    for text in ["", "\u{feff}\r\n"] {
        let mut settings = Settings::default();
        settings.client_config = Some(directory.write("empty", text));
        assert_error_contains(settings.resolve(), &["it has no settings"]);
        assert_error_contains(Settings::from_file(directory.path.join("empty")), &["it has no settings"]);
    }
}

/// A comment shows that the file has no settings on purpose.
#[test]
fn a_file_of_comments_causes_a_warning() {
    let directory = Directory::new("comments");
    let path = directory.write("comments", "# nothing\n");
    let mut settings = Settings::from_file(&path).unwrap();
    settings.client_config = Some(path);

    let settings = settings.resolve().unwrap();

    // The file was read twice: as TOML, and as Java properties.
    assert_eq!(
        settings.warnings().iter().map(|warning| warning.reason()).collect::<Vec<_>>(),
        ["it has no settings"; 2]
    );
}
