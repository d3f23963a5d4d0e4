//! Every security setting against every pair of layers.

use zk_settings::{Settings, SettingsError};

use crate::support::{Directory, assert_refused, toml};

/// Code, variables, the file of settings and Java's properties, the highest first.
const LAYERS: [usize; 4] = [0, 1, 2, 3];

/// A setting as TOML, as a variable and as a property; empty where a layer does not have it. `@`
/// stands for a value, and `&` for a `jaas.conf` with that user.
type Setting = [&'static str; 3];

const AUTH: Setting = ["auth = 'digest:@:p'", "ZK_AUTH=digest:@:p", ""];
const ACL: Setting = ["default_acl = 'sasl:@:r'", "ZK_DEFAULT_ACL=sasl:@:r", ""];
const CREATOR_ACL: Setting = ["default_acl = 'auth::cdrwa,world:anyone:r'", "", "zookeeper.set.acl=true"];
const SASL: Setting = ["sasl = 'digest-md5:@:p'", "ZK_SASL=digest-md5:@:p", ""];
const JAAS: Setting = ["jaas = '&'", "ZK_JAAS=&", "java.security.auth.login.config=&"];
const SASL_ON: Setting = ["jaas_enabled = true", "", "zookeeper.sasl.client=true"];
const SASL_OFF: Setting = ["jaas_enabled = false", "", "zookeeper.sasl.client=false"];
const TLS_ON: Setting = ["tls.enabled = true", "ZK_TLS=true", "zookeeper.client.secure=true"];
const TLS_OFF: Setting = ["tls.enabled = false", "ZK_TLS=false", "zookeeper.client.secure=false"];
const CA: Setting = ["tls.ca = '@'", "ZK_TLS_CA=@", ""];
const TRUST_STORE: Setting = [
    "tls = { trust_store = '@', accept_common_name = true }",
    "ZK_TLS_TRUST_STORE=@\nZK_TLS_ACCEPT_COMMON_NAME=true",
    "zookeeper.client.secure=true\nzookeeper.ssl.trustStore.location=@",
];
const ONLY_TRUST_STORE: Setting = ["tls.trust_store = '@'", "ZK_TLS_TRUST_STORE=@", ""];
const JAVA_TRUST_STORE: Setting = ["", "", TRUST_STORE[2]];
const CERT: Setting = ["tls = { cert = '@', key = '@' }", "ZK_TLS_CERT=@\nZK_TLS_KEY=@", ""];
const KEY_STORE: Setting =
    ["tls.key_store = '@'", "ZK_TLS_KEY_STORE=@", "zookeeper.client.secure=true\nzookeeper.ssl.keyStore.location=@"];
const ALIAS: Setting = ["tls.key_alias = '@'", "ZK_TLS_KEY_ALIAS=@", ""];
const CRL: Setting = ["tls.crl = '@'", "ZK_TLS_CRL=@", ""];
const NAME: Setting = ["tls.name = '@'", "ZK_TLS_NAME=@", ""];
const COMMON_NAME: Setting = ["tls.accept_common_name = true", "ZK_TLS_ACCEPT_COMMON_NAME=true", ""];
const NO_COMMON_NAME: Setting =
    ["tls = { enabled = true, accept_common_name = false }", "ZK_TLS=true\nZK_TLS_ACCEPT_COMMON_NAME=false", ""];
const ANY_NAME: Setting = [
    "tls.dangerous_without_name_check = true",
    "",
    "zookeeper.client.secure=true\nzookeeper.ssl.hostnameVerification=false",
];
const NAME_CHECK: Setting = ["tls = { enabled = true, dangerous_without_name_check = false }", "", ""];
const VERSIONS: Setting = ["tls.versions = '@'", "", "zookeeper.client.secure=true\nzookeeper.ssl.protocol=@"];
const SUITES: Setting = ["tls.cipher_suites = '@'", "", "zookeeper.client.secure=true\nzookeeper.ssl.ciphersuites=@"];

const PASSWORDS: [Setting; 3] = [
    ["tls.key_password = '@'", "ZK_TLS_KEY_PASSWORD=@", ""],
    ["tls.key_store_password = '@'", "ZK_TLS_KEY_STORE_PASSWORD=@", "zookeeper.ssl.keyStore.password=@"],
    [
        "tls.trust_store_password.file = '@'",
        "ZK_TLS_TRUST_STORE_PASSWORD_FILE=@",
        "zookeeper.ssl.trustStore.passwordPath=@",
    ],
];
const NEED_A_LOGIN: [Setting; 6] = [
    SASL_ON,
    ["jaas_section = 'Client'", "", "zookeeper.sasl.clientconfig=Client"],
    ["kerberos.service = '@'", "", "zookeeper.sasl.client.username=@"],
    ["kerberos.server_principal = '@'", "", "zookeeper.server.principal=@"],
    ["kerberos.server_realm = '@'", "", "zookeeper.server.realm=@"],
    ["kerberos.canonicalize_host = false", "", "zookeeper.sasl.client.canonicalize.hostname=false"],
];
const TURN_TLS_ON: [Setting; 11] =
    [TLS_ON, CA, TRUST_STORE, CERT, KEY_STORE, ALIAS, CRL, NAME, COMMON_NAME, VERSIONS, SUITES];

/// Puts settings with their values into layers, and returns what is in effect. `None` if a layer
/// does not have its setting.
fn in_effect(directory: &Directory, entries: &[(usize, Setting, &str)]) -> Option<Result<Settings, SettingsError>> {
    let mut all = Settings::default();
    for (layer, setting, value) in entries {
        let module = "org.apache.zookeeper.server.auth.DigestLoginModule required";
        let jaas = directory.write(value, format!("Client {{ {module} username={value} password=p; }};"));
        let text = setting[[0, 1, 0, 2][*layer]].replace('@', value);
        let text = text.replace('&', &jaas.display().to_string().replace('\\', "/"));
        let variable =
            |name: &str| text.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix('=')?.into()));
        match layer {
            _ if text.is_empty() => return None,
            1 => all = all.or(Settings::from_variables(variable).unwrap()),
            3 => all.client_config = Some(directory.write("client.properties", &text)),
            _ => all = all.or(toml(&text)),
        }
    }
    // `or` makes the switch of TLS explicit.
    Some(all.resolve().map(|settings| settings.or(Settings::default())))
}

/// Calls `check` for each pair of layers that has the two settings, with what is in effect then,
/// and with `higher` alone.
fn in_each_pair(directory: &Directory, higher: Setting, lower: Setting, check: impl Fn(Settings, Settings) -> bool) {
    let mut pairs = 0;
    for (high, low) in LAYERS.into_iter().flat_map(|high| LAYERS[high + 1..].iter().map(move |low| (high, *low))) {
        let Some(both) = in_effect(directory, &[(high, higher, "high"), (low, lower, "low")]) else { continue };
        let both = both.unwrap();
        let alone = in_effect(directory, &[(high, higher, "high")]).unwrap().unwrap();
        assert!(check(both.clone(), alone), "{higher:?} in {high} over {lower:?} in {low}: {both:?}");
        pairs += 1;
    }
    assert!(pairs > 0, "{higher:?} over {lower:?}");
}

#[test]
fn a_higher_layer_replaces_a_setting_its_alternatives_and_its_opposite() {
    let directory = Directory::new("replaces");
    let same =
        [AUTH, ACL, SASL, JAAS].into_iter().chain(TURN_TLS_ON).chain(PASSWORDS).map(|setting| (setting, setting));
    let rivals = [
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
    let both_ways = rivals.into_iter().flat_map(|(one, other)| [(one, other), (other, one)]);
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
        let alone = in_effect(&directory, &[(0, lower, "low")]).unwrap().unwrap();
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
fn a_setting_of_sasl_is_named_unless_some_layer_has_a_login() {
    let directory = Directory::new("login");

    for setting in NEED_A_LOGIN {
        let names = [setting[0], setting[2]].map(|text| text.split([' ', '=']).next().unwrap());
        for layer in [0, 2, 3] {
            assert_refused(in_effect(&directory, &[(layer, setting, "a")]).unwrap(), &names);
        }
        assert_refused(in_effect(&directory, &[(2, setting, "a"), (3, SASL_OFF, "a")]).unwrap(), &names);
        in_each_pair(&directory, JAAS, setting, |both, alone| both.sasl == alone.sasl);
        let below = in_effect(&directory, &[(2, setting, "a"), (3, JAAS, "a")]).unwrap().unwrap();
        assert_eq!(below.sasl, "digest-md5:a:p".parse().ok());
    }
}

#[test]
fn nothing_of_a_replaced_setting_overrides_the_higher_one() {
    for (higher, lower, left) in [
        ("kerberos.service = 'a'", "kerberos.server_principal = 'b/c'", ""),
        ("kerberos.server_realm = 'A'", "kerberos.server_principal = 'b/c@D'", "kerberos.server_principal = 'b/c'"),
        ("jaas_section = 'a'", "sasl = 'kerberos'", ""),
        ("tls.key_store = 'a'", "tls = { cert = 'b', key = 'b', key_password = 'p' }", ""),
        ("tls.ca = 'a'", "tls = { trust_store = 'b', accept_common_name = true }", "tls.accept_common_name = true"),
        ("tls.key_store = 'a'", "tls.key_password = 'p'", "tls.key_password = 'p'"),
    ] {
        let expected = toml(&format!("{higher}\n{left}")).or(Settings::default());
        assert_eq!(toml(higher).or(toml(lower)), expected, "{higher} over {lower}");
    }
}

#[test]
fn tls_fails_if_a_lower_layer_leaves_it_no_server() {
    let directory = Directory::new("plain");
    let servers = ["servers = 'tcp://@'", "ZK_SERVERS=tcp://@", "zookeeper.connect=tcp://@"];
    let mixed = ["servers = 'tcp://@,b'", "ZK_SERVERS=tcp://@,b", "zookeeper.connect=tcp://@,b"];
    let is_lost = |settings: Settings| settings.builder().is_err_and(|error| error.reason().contains("to no server"));

    for tls in [TLS_ON, CA] {
        in_each_pair(&directory, tls, servers, |both, _| is_lost(both));
        in_each_pair(&directory, tls, mixed, |both, _| !is_lost(both));
        in_each_pair(&directory, servers, tls, |both, _| !is_lost(both));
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
