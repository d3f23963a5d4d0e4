//! Precedence of security settings: each setting is tried in every pair of sources (layers).

use zk_settings::{Settings, SettingsError};

use crate::support::{Directory, assert_refused, toml};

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

/// A setting as TOML, as a variable and as a property; empty where a layer does not have it. `@`
/// stands for a value, and `&` for a `jaas.conf` with that user.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Setting {
    toml: &'static str,
    env: &'static str,
    property: &'static str,
}

impl Setting {
    fn text_in(self, layer: Layer) -> &'static str {
        match layer {
            Layer::Code | Layer::File => self.toml,
            Layer::Environment => self.env,
            Layer::Properties => self.property,
        }
    }
}

const AUTH: Setting = Setting { toml: "auth = 'digest:@:p'", env: "ZK_AUTH=digest:@:p", property: "" };
const ACL: Setting = Setting { toml: "default_acl = 'sasl:@:r'", env: "ZK_DEFAULT_ACL=sasl:@:r", property: "" };
const CREATOR_ACL: Setting =
    Setting { toml: "default_acl = 'auth::cdrwa,world:anyone:r'", env: "", property: "zookeeper.set.acl=true" };
const SASL: Setting = Setting { toml: "sasl = 'digest-md5:@:p'", env: "ZK_SASL=digest-md5:@:p", property: "" };
const JAAS: Setting = Setting { toml: "jaas = '&'", env: "ZK_JAAS=&", property: "java.security.auth.login.config=&" };
const SASL_ON: Setting = Setting { toml: "jaas_enabled = true", env: "", property: "zookeeper.sasl.client=true" };
const SASL_OFF: Setting = Setting { toml: "jaas_enabled = false", env: "", property: "zookeeper.sasl.client=false" };
const TLS_ON: Setting =
    Setting { toml: "tls.enabled = true", env: "ZK_TLS=true", property: "zookeeper.client.secure=true" };
const TLS_OFF: Setting =
    Setting { toml: "tls.enabled = false", env: "ZK_TLS=false", property: "zookeeper.client.secure=false" };
const CA: Setting = Setting { toml: "tls.ca = '@'", env: "ZK_TLS_CA=@", property: "" };
const TRUST_STORE: Setting = Setting {
    toml: "tls = { trust_store = '@', accept_common_name = true }",
    env: "ZK_TLS_TRUST_STORE=@\nZK_TLS_ACCEPT_COMMON_NAME=true",
    property: "zookeeper.client.secure=true\nzookeeper.ssl.trustStore.location=@",
};
const ONLY_TRUST_STORE: Setting = Setting { toml: "tls.trust_store = '@'", env: "ZK_TLS_TRUST_STORE=@", property: "" };
const JAVA_TRUST_STORE: Setting = Setting { toml: "", env: "", property: TRUST_STORE.property };
const CERT: Setting =
    Setting { toml: "tls = { cert = '@', key = '@' }", env: "ZK_TLS_CERT=@\nZK_TLS_KEY=@", property: "" };
const KEY_STORE: Setting = Setting {
    toml: "tls.key_store = '@'",
    env: "ZK_TLS_KEY_STORE=@",
    property: "zookeeper.client.secure=true\nzookeeper.ssl.keyStore.location=@",
};
const ALIAS: Setting = Setting { toml: "tls.key_alias = '@'", env: "ZK_TLS_KEY_ALIAS=@", property: "" };
const CRL: Setting = Setting { toml: "tls.crl = '@'", env: "ZK_TLS_CRL=@", property: "" };
const NAME: Setting = Setting { toml: "tls.name = '@'", env: "ZK_TLS_NAME=@", property: "" };
const COMMON_NAME: Setting =
    Setting { toml: "tls.accept_common_name = true", env: "ZK_TLS_ACCEPT_COMMON_NAME=true", property: "" };
const NO_COMMON_NAME: Setting = Setting {
    toml: "tls = { enabled = true, accept_common_name = false }",
    env: "ZK_TLS=true\nZK_TLS_ACCEPT_COMMON_NAME=false",
    property: "",
};
const ANY_NAME: Setting = Setting {
    toml: "tls.dangerous_without_name_check = true",
    env: "",
    property: "zookeeper.client.secure=true\nzookeeper.ssl.hostnameVerification=false",
};
const NAME_CHECK: Setting =
    Setting { toml: "tls = { enabled = true, dangerous_without_name_check = false }", env: "", property: "" };
const VERSIONS: Setting =
    Setting { toml: "tls.versions = '@'", env: "", property: "zookeeper.client.secure=true\nzookeeper.ssl.protocol=@" };
const SUITES: Setting = Setting {
    toml: "tls.cipher_suites = '@'",
    env: "",
    property: "zookeeper.client.secure=true\nzookeeper.ssl.ciphersuites=@",
};

const PASSWORDS: [Setting; 3] = [
    Setting { toml: "tls.key_password = '@'", env: "ZK_TLS_KEY_PASSWORD=@", property: "" },
    Setting {
        toml: "tls.key_store_password = '@'",
        env: "ZK_TLS_KEY_STORE_PASSWORD=@",
        property: "zookeeper.ssl.keyStore.password=@",
    },
    Setting {
        toml: "tls.trust_store_password.file = '@'",
        env: "ZK_TLS_TRUST_STORE_PASSWORD_FILE=@",
        property: "zookeeper.ssl.trustStore.passwordPath=@",
    },
];
const NEED_A_LOGIN: [Setting; 6] = [
    SASL_ON,
    Setting { toml: "jaas_section = 'Client'", env: "", property: "zookeeper.sasl.clientconfig=Client" },
    Setting { toml: "kerberos.service = '@'", env: "", property: "zookeeper.sasl.client.username=@" },
    Setting { toml: "kerberos.server_principal = '@'", env: "", property: "zookeeper.server.principal=@" },
    Setting { toml: "kerberos.server_realm = '@'", env: "", property: "zookeeper.server.realm=@" },
    Setting {
        toml: "kerberos.canonicalize_host = false",
        env: "",
        property: "zookeeper.sasl.client.canonicalize.hostname=false",
    },
];
const TURN_TLS_ON: [Setting; 11] =
    [TLS_ON, CA, TRUST_STORE, CERT, KEY_STORE, ALIAS, CRL, NAME, COMMON_NAME, VERSIONS, SUITES];

/// Puts settings with their values into layers, and returns what is in effect. `None` if a layer
/// does not have its setting.
fn in_effect(directory: &Directory, entries: &[(Layer, Setting, &str)]) -> Option<Result<Settings, SettingsError>> {
    let mut all = Settings::default();
    for (layer, setting, value) in entries {
        let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
        let jaas = directory.write(value, format!("Client {{ {module} username={value} password=p; }};"));
        let text = setting.text_in(*layer).replace('@', value);
        let text = text.replace('&', &jaas.display().to_string().replace('\\', "/"));
        let variable =
            |name: &str| text.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix('=')?.into()));
        match layer {
            _ if text.is_empty() => return None,
            Layer::Environment => all = all.or(Settings::from_variables(variable).unwrap()),
            Layer::Properties => all.client_config = Some(directory.write("client.properties", &text)),
            Layer::Code | Layer::File => all = all.or(toml(&text)),
        }
    }
    // `or` makes `tls.enabled` explicit.
    Some(all.resolve().map(|settings| settings.or(Settings::default())))
}

/// Calls `check` for each pair of layers that has the two settings, with what is in effect then,
/// and with `higher` alone.
fn in_each_pair(directory: &Directory, higher: Setting, lower: Setting, check: impl Fn(Settings, Settings) -> bool) {
    let mut pairs = 0;
    let layers_below = |layer: Layer| LAYERS.into_iter().skip(layer as usize + 1);
    for (high, low) in LAYERS.into_iter().flat_map(|high| layers_below(high).map(move |low| (high, low))) {
        let Some(both) = in_effect(directory, &[(high, higher, "high"), (low, lower, "low")]) else { continue };
        let both = both.unwrap();
        let alone = in_effect(directory, &[(high, higher, "high")]).unwrap().unwrap();
        assert!(check(both.clone(), alone), "{higher:?} in {high:?} over {lower:?} in {low:?}: {both:?}");
        pairs += 1;
    }
    assert!(pairs > 0, "{higher:?} over {lower:?}");
}

#[test]
fn a_higher_layer_replaces_a_setting_its_alternatives_and_its_opposite() {
    let directory = Directory::new("replaces");
    let same =
        [AUTH, ACL, SASL, JAAS].into_iter().chain(TURN_TLS_ON).chain(PASSWORDS).map(|setting| (setting, setting));
    let alternatives = [
        (ACL, CREATOR_ACL),
        (SASL, JAAS),
        (TLS_ON, TLS_OFF),
        (CA, ONLY_TRUST_STORE),
        (CERT, KEY_STORE),
        (CERT, ALIAS),
        (NAME, ANY_NAME),
        (NAME_CHECK, ANY_NAME),
        (COMMON_NAME, NO_COMMON_NAME),
    ];
    let both_ways = alternatives.into_iter().flat_map(|(one, other)| [(one, other), (other, one)]);
    let over_off = TURN_TLS_ON.map(|setting| (setting, TLS_OFF));
    let others = [
        (CA, JAVA_TRUST_STORE),
        (ONLY_TRUST_STORE, JAVA_TRUST_STORE),
        (JAAS, SASL_OFF),
        (SASL_OFF, SASL_ON),
        (COMMON_NAME, ANY_NAME),
        (NO_COMMON_NAME, ANY_NAME),
    ];

    for (higher, lower) in same.chain(both_ways).chain(over_off).chain(others) {
        in_each_pair(&directory, higher, lower, |both, alone| both == alone && both != Settings::default());
    }
}

#[test]
fn a_lower_setting_stays_in_effect_beside_any_other() {
    let directory = Directory::new("stays");
    let independent = [AUTH, ACL, JAAS, TLS_ON, CA, KEY_STORE, CRL, NAME, VERSIONS, SUITES];

    for lower in independent {
        let alone = in_effect(&directory, &[(Layer::Code, lower, "low")]).unwrap().unwrap();
        for higher in independent.into_iter().filter(|higher| *higher != lower) {
            // It is in effect if it changes nothing as the highest layer.
            in_each_pair(&directory, higher, lower, |both, _| alone.clone().or(both.clone()) == both);
        }
    }
}

#[test]
fn only_a_higher_switch_turns_protection_off() {
    let directory = Directory::new("switches");

    for lower in TURN_TLS_ON {
        in_each_pair(&directory, TLS_OFF, lower, |both, _| !both.tls.is_enabled());
    }
    for lower in NEED_A_LOGIN.into_iter().chain([JAAS]) {
        in_each_pair(&directory, SASL_OFF, lower, |both, _| both.sasl.is_none());
    }
    in_each_pair(&directory, SASL, SASL_OFF, |both, alone| both.sasl == alone.sasl);
}

#[test]
fn a_sasl_setting_is_an_error_unless_some_layer_has_a_login() {
    let directory = Directory::new("login");

    for setting in NEED_A_LOGIN {
        let names = [setting.toml, setting.property].map(|text| text.split([' ', '=']).next().unwrap());
        for layer in [Layer::Code, Layer::File, Layer::Properties] {
            assert_refused(in_effect(&directory, &[(layer, setting, "a")]).unwrap(), &names);
        }
        assert_refused(
            in_effect(&directory, &[(Layer::File, setting, "a"), (Layer::Properties, SASL_OFF, "a")]).unwrap(),
            &names,
        );
        in_each_pair(&directory, JAAS, setting, |both, alone| both.sasl == alone.sasl);
        let below =
            in_effect(&directory, &[(Layer::File, setting, "a"), (Layer::Properties, JAAS, "a")]).unwrap().unwrap();
        assert_eq!(below.sasl, "digest-md5:a:p".parse().ok());
    }
}

#[test]
fn nothing_of_a_replaced_setting_overrides_the_higher_one() {
    struct Case {
        higher: &'static str,
        lower: &'static str,
        /// The part of `lower` that stays in effect.
        kept: &'static str,
    }
    for Case { higher, lower, kept } in [
        Case { higher: "kerberos.service = 'a'", lower: "kerberos.server_principal = 'b/c'", kept: "" },
        Case {
            higher: "kerberos.server_realm = 'A'",
            lower: "kerberos.server_principal = 'b/c@D'",
            kept: "kerberos.server_principal = 'b/c'",
        },
        Case { higher: "jaas_section = 'a'", lower: "sasl = 'kerberos'", kept: "" },
        Case { higher: "tls.key_store = 'a'", lower: "tls = { cert = 'b', key = 'b', key_password = 'p' }", kept: "" },
        Case {
            higher: "tls.ca = 'a'",
            lower: "tls = { trust_store = 'b', accept_common_name = true }",
            kept: "tls.accept_common_name = true",
        },
        Case { higher: "tls.key_store = 'a'", lower: "tls.key_password = 'p'", kept: "tls.key_password = 'p'" },
    ] {
        let expected = toml(&format!("{higher}\n{kept}")).or(Settings::default());
        assert_eq!(toml(higher).or(toml(lower)), expected, "{higher} over {lower}");
    }
}

#[test]
fn tls_fails_if_a_lower_layer_leaves_it_no_server() {
    let directory = Directory::new("plain");
    let servers =
        Setting { toml: "servers = 'tcp://@'", env: "ZK_SERVERS=tcp://@", property: "zookeeper.connect=tcp://@" };
    let mixed =
        Setting { toml: "servers = 'tcp://@,b'", env: "ZK_SERVERS=tcp://@,b", property: "zookeeper.connect=tcp://@,b" };
    let is_tls_unused =
        |settings: Settings| settings.builder().is_err_and(|error| error.reason().contains("to no server"));

    for tls in [TLS_ON, CA] {
        in_each_pair(&directory, tls, servers, |both, _| is_tls_unused(both));
        in_each_pair(&directory, tls, mixed, |both, _| !is_tls_unused(both));
        in_each_pair(&directory, servers, tls, |both, _| !is_tls_unused(both));
    }
}

#[test]
fn a_file_without_settings_is_refused() {
    let directory = Directory::new("empty");

    for text in ["", "\u{feff}\r\n"] {
        let mut settings = Settings::default();
        settings.client_config = Some(directory.write("empty", text));
        assert_refused(settings.resolve(), &["it has no settings"]);
        assert_refused(Settings::from_file(directory.0.join("empty")), &["it has no settings"]);
    }
}

#[test]
fn a_file_of_comments_causes_a_warning() {
    let directory = Directory::new("comments");
    let path = directory.write("comments", "# nothing\n");
    let mut settings = Settings::from_file(&path).unwrap();
    settings.client_config = Some(path);

    let settings = settings.resolve().unwrap();

    assert_eq!(
        settings.warnings().iter().map(|warning| warning.reason()).collect::<Vec<_>>(),
        ["it has no settings"; 2]
    );
}
