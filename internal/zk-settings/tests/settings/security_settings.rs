//! The security settings whose precedence is tested, each in every format that can express it.
//!
//! In TOML and in the environment, the settings of [`IMPLYING_TLS`] turn TLS on by themselves. Java
//! needs `zookeeper.client.secure=true` for that, so the equivalent properties include it.

/// One setting as TOML, as an environment variable and as a Java property. A text is empty if that
/// format cannot express the setting.
///
/// The tests replace the placeholders `<value>` and `<jaas_file>`, so that two layers can give the
/// same setting different values.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Setting {
    pub(crate) toml: &'static str,
    pub(crate) env: &'static str,
    pub(crate) property: &'static str,
}

pub(crate) const AUTH: Setting =
    Setting { toml: "auth = 'digest:<value>:p'", env: "ZK_AUTH=digest:<value>:p", property: "" };
pub(crate) const ACL: Setting =
    Setting { toml: "default_acl = 'sasl:<value>:r'", env: "ZK_DEFAULT_ACL=sasl:<value>:r", property: "" };
pub(crate) const CREATOR_ACL: Setting =
    Setting { toml: "default_acl = 'auth::cdrwa,world:anyone:r'", env: "", property: "zookeeper.set.acl=true" };
pub(crate) const SASL: Setting =
    Setting { toml: "sasl = 'digest-md5:<value>:p'", env: "ZK_SASL=digest-md5:<value>:p", property: "" };
pub(crate) const JAAS: Setting = Setting {
    toml: "jaas = '<jaas_file>'",
    env: "ZK_JAAS=<jaas_file>",
    property: "java.security.auth.login.config=<jaas_file>",
};
pub(crate) const SASL_ON: Setting =
    Setting { toml: "jaas_enabled = true", env: "", property: "zookeeper.sasl.client=true" };
pub(crate) const SASL_OFF: Setting =
    Setting { toml: "jaas_enabled = false", env: "", property: "zookeeper.sasl.client=false" };
pub(crate) const TLS_ON: Setting =
    Setting { toml: "tls.enabled = true", env: "ZK_TLS=true", property: "zookeeper.client.secure=true" };
pub(crate) const TLS_OFF: Setting =
    Setting { toml: "tls.enabled = false", env: "ZK_TLS=false", property: "zookeeper.client.secure=false" };
pub(crate) const CA: Setting = Setting { toml: "tls.ca = '<value>'", env: "ZK_TLS_CA=<value>", property: "" };
/// In Java properties, a trust store implies `accept_common_name`. The other formats spell it out.
const TRUST_STORE: Setting = Setting {
    toml: "tls = { trust_store = '<value>', accept_common_name = true }",
    env: "ZK_TLS_TRUST_STORE=<value>\nZK_TLS_ACCEPT_COMMON_NAME=true",
    property: "zookeeper.client.secure=true\nzookeeper.ssl.trustStore.location=<value>",
};
/// A trust store without `accept_common_name`.
pub(crate) const BARE_TRUST_STORE: Setting =
    Setting { toml: "tls.trust_store = '<value>'", env: "ZK_TLS_TRUST_STORE=<value>", property: "" };
/// A trust store that is given only in Java properties.
pub(crate) const JAVA_TRUST_STORE: Setting = Setting { toml: "", env: "", property: TRUST_STORE.property };
pub(crate) const CERT: Setting = Setting {
    toml: "tls = { cert = '<value>', key = '<value>' }",
    env: "ZK_TLS_CERT=<value>\nZK_TLS_KEY=<value>",
    property: "",
};
pub(crate) const KEY_STORE: Setting = Setting {
    toml: "tls.key_store = '<value>'",
    env: "ZK_TLS_KEY_STORE=<value>",
    property: "zookeeper.client.secure=true\nzookeeper.ssl.keyStore.location=<value>",
};
pub(crate) const ALIAS: Setting =
    Setting { toml: "tls.key_alias = '<value>'", env: "ZK_TLS_KEY_ALIAS=<value>", property: "" };
pub(crate) const CRL: Setting = Setting { toml: "tls.crl = '<value>'", env: "ZK_TLS_CRL=<value>", property: "" };
pub(crate) const TLS_NAME: Setting = Setting { toml: "tls.name = '<value>'", env: "ZK_TLS_NAME=<value>", property: "" };
pub(crate) const ACCEPT_COMMON_NAME: Setting =
    Setting { toml: "tls.accept_common_name = true", env: "ZK_TLS_ACCEPT_COMMON_NAME=true", property: "" };
pub(crate) const REFUSE_COMMON_NAME: Setting = Setting {
    toml: "tls = { enabled = true, accept_common_name = false }",
    env: "ZK_TLS=true\nZK_TLS_ACCEPT_COMMON_NAME=false",
    property: "",
};
pub(crate) const NO_NAME_CHECK: Setting = Setting {
    toml: "tls.dangerous_without_name_check = true",
    env: "",
    property: "zookeeper.client.secure=true\nzookeeper.ssl.hostnameVerification=false",
};
pub(crate) const NAME_CHECK: Setting =
    Setting { toml: "tls = { enabled = true, dangerous_without_name_check = false }", env: "", property: "" };
pub(crate) const VERSIONS: Setting = Setting {
    toml: "tls.versions = '<value>'",
    env: "",
    property: "zookeeper.client.secure=true\nzookeeper.ssl.protocol=<value>",
};
pub(crate) const SUITES: Setting = Setting {
    toml: "tls.cipher_suites = '<value>'",
    env: "",
    property: "zookeeper.client.secure=true\nzookeeper.ssl.ciphersuites=<value>",
};

pub(crate) const PASSWORDS: [Setting; 3] = [
    Setting { toml: "tls.key_password = '<value>'", env: "ZK_TLS_KEY_PASSWORD=<value>", property: "" },
    Setting {
        toml: "tls.key_store_password = '<value>'",
        env: "ZK_TLS_KEY_STORE_PASSWORD=<value>",
        property: "zookeeper.ssl.keyStore.password=<value>",
    },
    Setting {
        toml: "tls.trust_store_password.file = '<value>'",
        env: "ZK_TLS_TRUST_STORE_PASSWORD_FILE=<value>",
        property: "zookeeper.ssl.trustStore.passwordPath=<value>",
    },
];
/// Settings that ask for SASL, but provide no credentials.
pub(crate) const REQUIRING_CREDENTIALS: [Setting; 6] = [
    SASL_ON,
    Setting { toml: "jaas_section = 'Client'", env: "", property: "zookeeper.sasl.clientconfig=Client" },
    Setting { toml: "kerberos.service = '<value>'", env: "", property: "zookeeper.sasl.client.username=<value>" },
    Setting { toml: "kerberos.server_principal = '<value>'", env: "", property: "zookeeper.server.principal=<value>" },
    Setting { toml: "kerberos.server_realm = '<value>'", env: "", property: "zookeeper.server.realm=<value>" },
    Setting {
        toml: "kerberos.canonicalize_host = false",
        env: "",
        property: "zookeeper.sasl.client.canonicalize.hostname=false",
    },
];
/// Settings that turn TLS on.
pub(crate) const IMPLYING_TLS: [Setting; 11] =
    [TLS_ON, CA, TRUST_STORE, CERT, KEY_STORE, ALIAS, CRL, TLS_NAME, ACCEPT_COMMON_NAME, VERSIONS, SUITES];
