//! Reads the connection settings of a Kafka `client.properties`, in the spellings of the Java client
//! and of librdkafka. Other properties, such as those of producers, are ignored.

mod ineffective;
mod providers;

use std::collections::BTreeMap;

use chronik_io::text::decode_config;

use super::super::config_sources::properties;
use super::super::output::note;
use super::super::{Failure, text_file};
use super::secret;
use super::settings::{self as s, Settings};
use crate::usage;

/// The properties that map directly to one setting. If two properties map to the same setting, the later one in this
/// list wins.
const SETTINGS: [(&str, &str); 31] = [
    ("chronik.instance.credentials", s::AWS_INSTANCE),
    ("metadata.broker.list", s::BOOTSTRAP),
    ("bootstrap.servers", s::BOOTSTRAP),
    ("security.protocol", s::PROTOCOL),
    ("sasl.mechanisms", s::MECHANISM),
    ("sasl.mechanism", s::MECHANISM),
    ("sasl.username", s::USERNAME),
    ("sasl.password", s::PASSWORD),
    ("sasl.oauthbearer.client.id", s::CLIENT_ID),
    ("sasl.oauthbearer.client.secret", s::CLIENT_SECRET),
    (
        "sasl.oauthbearer.client.credentials.client.id",
        s::CLIENT_ID,
    ),
    (
        "sasl.oauthbearer.client.credentials.client.secret",
        s::CLIENT_SECRET,
    ),
    ("sasl.oauthbearer.scope", s::SCOPE),
    ("https.ca.location", s::TOKEN_CA),
    ("https.ca.pem", s::TOKEN_CA_PEM),
    ("ssl.ca.location", s::CA),
    ("ssl.ca.pem", s::CA_PEM),
    ("ssl.truststore.location", s::CA),
    ("ssl.truststore.certificates", s::CA_PEM),
    ("ssl.truststore.password", s::CA_PASSWORD),
    ("ssl.certificate.location", s::CERT),
    ("ssl.certificate.pem", s::CERT_PEM),
    ("ssl.keystore.location", s::CERT),
    ("ssl.keystore.certificate.chain", s::CERT_PEM),
    ("ssl.key.location", s::KEY),
    ("ssl.key.pem", s::KEY_PEM),
    ("ssl.keystore.key", s::KEY_PEM),
    ("ssl.key.password", s::KEY_PASSWORD),
    ("ssl.keystore.password", s::STORE_PASSWORD),
    ("ssl.enabled.protocols", s::TLS_VERSIONS),
    ("ssl.cipher.suites", s::CIPHER_SUITES),
];

/// The properties that [`translate`] handles individually.
const OTHER_PROPERTIES: [&str; 5] = [
    "sasl.jaas.config",
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.oauthbearer.header.urlencode",
    "ssl.endpoint.identification.algorithm",
    "enable.ssl.certificate.verification",
];

/// The properties for the login to a schema registry. Each may also have the prefix `schema.registry.`.
const REGISTRY_LOGIN: [&str; 3] = [
    "basic.auth.user.info",
    "basic.auth.credentials.source",
    "bearer.auth.token",
];

/// The schema registry properties that map directly to one setting, without their prefix `schema.registry.`.
const REGISTRY_SETTINGS: [(&str, &str); 9] = [
    ("url", s::REGISTRY_URL),
    ("ssl.ca.location", s::REGISTRY_CA),
    ("ssl.truststore.location", s::REGISTRY_CA),
    ("ssl.truststore.password", s::REGISTRY_CA_PASSWORD),
    ("ssl.certificate.location", s::REGISTRY_CERT),
    ("ssl.keystore.location", s::REGISTRY_CERT),
    ("ssl.keystore.password", s::REGISTRY_STORE_PASSWORD),
    ("ssl.key.location", s::REGISTRY_KEY),
    ("ssl.key.password", s::REGISTRY_KEY_PASSWORD),
];

/// Properties that this client ignores. Each one gets a warning, because the user may rely on it to secure the
/// connection.
const UNSUPPORTED: [&str; 3] = [
    "ssl.crl.location",
    "ssl.engine.factory.class",
    "sasl.client.callback.handler.class",
];

/// The Java package of Amazon's library for IAM logins.
const MSK_PACKAGE: &str = "software.amazon.msk.auth.iam.";

/// Reads the file. `has_address` is true if the command gets its bootstrap servers from another source.
pub(super) fn read(path: &str, has_address: bool) -> Result<Settings, Failure> {
    let text = text_file::read(path, decode_config).map_err(usage)?;
    let invalid = |reason| usage(format!("{path}: {reason}"));
    let given = providers::resolve(&properties::parse(&text)).map_err(invalid)?;
    let is_quoted = |value: &str| {
        value.len() > 1
            && ['"', '\'']
                .iter()
                .any(|quote| value.starts_with(*quote) && value.ends_with(*quote))
    };
    // A password may really begin and end with a quote.
    let is_secret = |name: &str| {
        ["password", "secret"]
            .iter()
            .any(|word| name.ends_with(word))
    };
    let is_read =
        |name: &str| name.starts_with("sasl.") || SETTINGS.iter().any(|(known, _)| *known == name);
    if let Some((name, _)) = given
        .iter()
        .find(|(name, value)| is_read(name) && !is_secret(name) && is_quoted(value.trim()))
    {
        return Err(invalid(format!(
            "the value of {name} is in quotes, which a properties file takes as part of the value; remove them"
        )));
    }
    let is_ignored = |name: &&&str| {
        given
            .get(**name)
            .is_some_and(|value| !value.starts_with(MSK_PACKAGE))
    };
    for name in UNSUPPORTED.iter().filter(is_ignored) {
        note(&format!("chronik: warning: {name} in {path} is ignored"));
    }
    let settings = translate(&given).map_err(invalid)?;
    for warning in ineffective::check(&given, has_address).map_err(invalid)? {
        note(&format!("chronik: warning: {path}: {warning}"));
    }
    if settings.has_secret() {
        secret::warn_if_world_readable(path);
    }
    Ok(settings)
}

fn translate(given: &BTreeMap<String, String>) -> Result<Settings, String> {
    properties::check_pem_values(given.keys())?;
    let get = |name: &str| given.get(name).map(String::as_str);
    let mut settings = Settings::default();
    for (property, name) in SETTINGS {
        match get(property) {
            None | Some("") => {}
            // In librdkafka, `probe` selects the system's certificate authorities.
            Some("probe") if name == s::CA => settings.set(s::TLS, "true"),
            Some("probe") if name == s::TOKEN_CA => {}
            Some(value) => settings.set(name, value),
        }
    }
    if matches!(
        get("ssl.endpoint.identification.algorithm"),
        Some("" | "none")
    ) {
        settings.set(s::ANY_HOST, "true");
    }
    if get("enable.ssl.certificate.verification") == Some("false") {
        return Err("enable.ssl.certificate.verification=false is not supported: set ssl.ca.location to the \
                    broker's CA".to_owned());
    }
    let token_url = get("sasl.oauthbearer.token.endpoint.url").unwrap_or_default();
    if let Some(path) = token_url.strip_prefix("file:") {
        settings.set(s::TOKEN_FILE, path.strip_prefix("//").unwrap_or(path));
    } else if !token_url.is_empty() {
        settings.set(s::TOKEN_URL, token_url);
    }
    if let Some(is_on) = get("sasl.oauthbearer.header.urlencode") {
        settings.set(s::URL_ENCODE, &is_on.to_lowercase());
    }
    if let Some(jaas) = get("sasl.jaas.config").filter(|jaas| !jaas.is_empty()) {
        apply_jaas(jaas, &mut settings)?;
    }
    let handlers = [
        "sasl.login.callback.handler.class",
        "sasl.client.callback.handler.class",
    ];
    if handlers
        .into_iter()
        .filter_map(get)
        .any(|class| class.starts_with(MSK_PACKAGE))
    {
        settings.set(s::AWS_IAM, "true");
    }
    apply_registry(given, &mut settings);
    settings
        .with_explicit_protocol()
        .map_err(|failure| failure.message)
}

/// Applies the schema registry properties. Invalid ones cause no error here, because most commands do not use the
/// registry.
fn apply_registry(given: &BTreeMap<String, String>, settings: &mut Settings) {
    let get = |name: &str| {
        given
            .get(name)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    };
    let prefixed = |name: &str| get(&format!("schema.registry.{name}"));
    for (property, name) in REGISTRY_SETTINGS {
        if let Some(value) = prefixed(property) {
            settings.set(name, value);
        }
    }
    let [mut user_info, source, token] =
        REGISTRY_LOGIN.map(|name| get(name).or_else(|| prefixed(name)));
    let in_url = prefixed("url").and_then(|url| url.split_once("://"));
    let in_url = in_url.and_then(|(scheme, rest)| Some((scheme, rest.split_once('@')?)));
    let mut decoded = None;
    if let Some((scheme, (login, rest))) = in_url {
        let urls = format!("{scheme}://{}", rest.replace(&format!("{login}@"), ""));
        settings.set(s::REGISTRY_URL, &urls);
        decoded = Some(percent_encoding::percent_decode_str(login).decode_utf8_lossy());
    }
    if let Some(urls) = settings.get(s::REGISTRY_URL).map(str::to_owned) {
        settings.set(s::REGISTRY_URL_IN_FILE, &urls);
    }
    user_info = user_info.or(decoded.as_deref());
    match (
        source,
        user_info.and_then(|text| text.split_once(':')),
        token,
    ) {
        (Some("SASL_INHERIT"), ..) => settings.set(s::REGISTRY_KAFKA_LOGIN, "true"),
        (_, Some((user, password)), _) => {
            settings.set(s::REGISTRY_USERNAME, user);
            settings.set(s::REGISTRY_PASSWORD, password);
        }
        (_, None, Some(token)) => settings.set(s::REGISTRY_TOKEN, token),
        (_, None, None) => {}
    }
}

/// Parses `LoginModule required name="value" ...;`. An error never quotes the text, which may hold a password.
fn apply_jaas(jaas: &str, settings: &mut Settings) -> Result<(), String> {
    const SYNTAX: &str = "sasl.jaas.config is not of the form `LoginModule required username=\"...\" \
                          password=\"...\";`";
    let tokens = jaas_tokens(jaas).ok_or(SYNTAX)?;
    let [Token::Word(module), Token::Word(_), options @ ..] = tokens.as_slice() else {
        return Err(SYNTAX.to_owned());
    };
    for option in options.chunks(3) {
        let [Token::Word(name), Token::Equals, Token::Word(value)] = option else {
            return Err(SYNTAX.to_owned());
        };
        match name.as_str() {
            "username" => settings.set(s::USERNAME, value),
            "password" => settings.set(s::PASSWORD, value),
            "awsProfileName" => settings.set(s::AWS_PROFILE, value),
            "awsRoleArn" => {
                return Err("awsRoleArn is not supported: use awsProfileName, and a profile with `credential_process \
                            = aws configure export-credentials --profile NAME`".to_owned());
            }
            "tokenauth" => settings.set(s::DELEGATION, &value.to_lowercase()),
            // As in Kafka, the JAAS options `clientId`, `clientSecret` and `scope` apply only if the matching
            // `sasl.oauthbearer.*` property is not set.
            "clientId" if settings.get(s::CLIENT_ID).is_none() => settings.set(s::CLIENT_ID, value),
            "clientSecret" if settings.get(s::CLIENT_SECRET).is_none() => {
                settings.set(s::CLIENT_SECRET, value)
            }
            "scope" if settings.get(s::SCOPE).is_none() => settings.set(s::SCOPE, value),
            "ssl.truststore.location" => settings.set(s::TOKEN_CA, value),
            "ssl.truststore.certificates" => settings.set(s::TOKEN_CA_PEM, value),
            "ssl.truststore.password" => settings.set(s::TOKEN_CA_PASSWORD, value),
            _ => {}
        }
    }
    let implied = match module.rsplit('.').next() {
        Some("PlainLoginModule") => Some("PLAIN"),
        Some("OAuthBearerLoginModule") => Some("OAUTHBEARER"),
        Some("IAMLoginModule") => Some("AWS_MSK_IAM"),
        Some("Krb5LoginModule") => Some("GSSAPI"),
        _ => None,
    };
    if let (None, Some(implied)) = (settings.get(s::MECHANISM), implied) {
        settings.set(s::MECHANISM, implied);
    }
    Ok(())
}

enum Token {
    Word(String),
    Equals,
}

/// Returns the tokens before the first `;`, without comments. Returns `None` if a quoted string or a comment is not
/// terminated.
fn jaas_tokens(mut text: &str) -> Option<Vec<Token>> {
    let mut tokens = Vec::new();
    loop {
        text = text.trim_start();
        let mut chars = text.chars();
        text = match chars.next() {
            None | Some(';') => return Some(tokens),
            _ if text.starts_with("/*") => text[2..].split_once("*/")?.1,
            _ if text.starts_with("//") => text.split_once('\n').map_or("", |(_, rest)| rest),
            Some('=') => {
                tokens.push(Token::Equals);
                chars.as_str()
            }
            Some(quote @ ('"' | '\'')) => {
                let mut word = String::new();
                loop {
                    match chars.next()? {
                        '\\' => word.push(chars.next()?),
                        c if c == quote => break tokens.push(Token::Word(word)),
                        c => word.push(c),
                    }
                }
                chars.as_str()
            }
            Some(_) => {
                let word = text
                    .split(|c: char| c.is_whitespace() || "=;".contains(c))
                    .next()?;
                let word = word.split("/*").next()?;
                tokens.push(Token::Word(word.to_owned()));
                &text[word.len()..]
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Settings, String> {
        translate(&properties::parse(text))
    }

    #[test]
    fn the_java_and_the_librdkafka_spelling_give_the_same_settings() {
        let java = "\u{feff}bootstrap.servers=SASL_SSL://a:1, b:2\r\nsecurity.protocol=SASL_SSL\r\n\
            sasl.mechanism=SCRAM-SHA-256\r\nssl.truststore.location=ca.pem\r\nacks=all\r\n\
            ssl.endpoint.identification.algorithm=\r\n\
            sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\\r\n\
            username = alice password=\"a;b= \\\\\"c'\";\r\n";
        let librdkafka = "metadata.broker.list=SASL_SSL://a:1, b:2\nsecurity.protocol=sasl_ssl\n\
            sasl.mechanisms=SCRAM-SHA-256\nssl.ca.location=ca.pem\nsasl.username=alice\n\
            sasl.password=a;b= \"c'\nssl.endpoint.identification.algorithm=none\n";
        let java = parse(java).unwrap();
        let librdkafka = parse(librdkafka).unwrap();
        assert_eq!(java.displayed(), librdkafka.displayed());
        assert_eq!(java.addresses(), ["a:1", "b:2"]);
        for settings in [java, librdkafka] {
            assert_eq!(settings.get(s::PASSWORD), Some("a;b= \"c'"));
            assert!(settings.is_on(s::ANY_HOST));
        }
    }

    #[test]
    fn comments_in_a_login_module_are_skipped() {
        let jaas = r#"/* a; "b */ M required/**/ // c=d;\n username=u password="p/*x*/ //y" /* e */; // f"#;
        let settings = parse(&format!("sasl.jaas.config={jaas}")).unwrap();
        let login = [s::USERNAME, s::PASSWORD].map(|name| settings.get(name).unwrap());
        assert_eq!(login, ["u", "p/*x*/ //y"]);
    }

    #[test]
    fn client_credentials_have_three_spellings() {
        let module = "sasl.jaas.config=a.OAuthBearerLoginModule required";
        for text in [
            format!("{module} clientId=app clientSecret=s scope=k ssl.truststore.location=ca;"),
            format!(
                "{module} clientId=old ssl.truststore.location=ca;\nsasl.oauthbearer.scope=k\n\
                 sasl.oauthbearer.client.credentials.client.id=app\n\
                 sasl.oauthbearer.client.credentials.client.secret=s"
            ),
            "sasl.oauthbearer.client.id=app\nsasl.oauthbearer.client.secret=s\n\
             sasl.oauthbearer.scope=k\nhttps.ca.location=ca"
                .to_owned(),
        ] {
            let settings =
                parse(&format!("{text}\nsasl.oauthbearer.token.endpoint.url=u")).unwrap();
            let names = [
                s::TOKEN_URL,
                s::CLIENT_ID,
                s::CLIENT_SECRET,
                s::SCOPE,
                s::TOKEN_CA,
            ];
            let values = names.map(|name| settings.get(name).unwrap());
            assert_eq!(values, ["u", "app", "s", "k", "ca"], "{text}");
        }
    }

    #[test]
    fn a_registry_has_its_login_in_a_property_or_in_its_urls() {
        for text in [
            "schema.registry.url=http://a,http://b\nbasic.auth.user.info=u:p:@",
            "schema.registry.url=http://a,http://b\nschema.registry.basic.auth.user.info=u:p:@",
            "schema.registry.url=http://u:p%3A%40@a,http://u:p%3A%40@b",
        ] {
            let settings = parse(text).unwrap();
            let names = [s::REGISTRY_URL, s::REGISTRY_USERNAME, s::REGISTRY_PASSWORD];
            let values = names.map(|name| settings.get(name).unwrap());
            assert_eq!(values, ["http://a,http://b", "u", "p:@"], "{text}");
        }
    }

    #[test]
    fn a_malformed_login_module_is_reported_without_its_text() {
        for jaas in [
            "M required password=\"hunter2;",
            "M required hunter2;",
            "hunter2",
        ] {
            let error = parse(&format!("sasl.jaas.config={jaas}")).err().unwrap();
            assert!(!error.contains("hunter2"), "{error}");
        }
    }
}
