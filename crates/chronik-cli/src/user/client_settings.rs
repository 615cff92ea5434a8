//! The settings with which an application connects as a user, for each client of `docs/connect.md`.
//!
//! The listener, the CA's file and the mechanism are those of the command's own connection, which is known to work.
//! The timeouts make a client leave a host that has died without closing its connections.

use chronik_client::{Client, ScramMechanism, Secret};
use chronik_io::text::decode_config;
use chronik_types::words::shell_word;

use crate::connection::Target;
use crate::{output, text_file};

const BOOTSTRAP_SERVERS_MAX: usize = 5;

/// A client library. `Chronik` stands for the `chronik` commands of a colleague.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub(super) enum Format {
    Java,
    #[value(alias = "kcat")]
    Librdkafka,
    Python,
    Go,
    #[value(alias = "js", alias = "node")]
    Javascript,
    Chronik,
}

pub(super) struct ClientSettings<'a> {
    servers: Vec<String>,
    has_tls: bool,
    /// The absolute path of the CA's certificate. With TLS and without this file, the client uses the system's CAs.
    ca_file: Option<String>,
    mechanism: &'static str,
    user: &'a str,
    password: &'a str,
    /// The URLs of the schema registry, which has the same CA and login. Empty without a registry.
    registries: &'a [String],
}

impl<'a> ClientSettings<'a> {
    /// `credentials` has the mechanisms for which the user has a password.
    pub(super) fn of(
        target: &Target,
        client: &Client,
        user: &'a str,
        credentials: &[ScramMechanism],
        password: &'a Secret,
        registries: &'a [String],
    ) -> Self {
        let own = target.security.sasl.as_ref().map(|sasl| sasl.mechanism());
        let usable = credentials.iter().map(|mechanism| mechanism.name());
        let strongest = usable
            .clone()
            .next_back()
            .unwrap_or(ScramMechanism::Sha512.name());
        let ca_file = target.ca_file.as_ref().map(|path| {
            if !text_file::read(path, decode_config)
                .is_ok_and(|text| text.contains("-----BEGIN CERTIFICATE"))
            {
                output::note(&format!(
                    "chronik: warning: these settings need the CA of {path} in PEM; convert it"
                ));
            }
            std::path::absolute(path)
                .map_or_else(|_| path.clone(), |path| path.to_string_lossy().into_owned())
        });
        let cluster = client.cluster();
        Self {
            servers: cluster
                .brokers
                .values()
                .take(BOOTSTRAP_SERVERS_MAX)
                .map(|broker| broker.addr.clone())
                .collect(),
            has_tls: target.security.tls.is_some(),
            ca_file,
            mechanism: usable
                .chain(["PLAIN"])
                .find(|name| Some(*name) == own)
                .unwrap_or(strongest),
            user,
            password: password.expose(),
            registries,
        }
    }

    pub(super) fn text(&self, format: Format) -> String {
        let lines = match format {
            Format::Java => self.java(),
            Format::Librdkafka => self
                .librdkafka()
                .iter()
                .map(|(name, value)| format!("{name}={value}"))
                // A comment, because librdkafka refuses an unknown property.
                .chain(
                    self.registry_urls()
                        .map(|urls| format!("# schema.registry.url={urls}")),
                )
                .collect(),
            Format::Python => self.python(),
            Format::Go => self.go(),
            Format::Javascript => self.javascript(),
            Format::Chronik => self.chronik(),
        };
        lines.join("\n")
    }

    const fn protocol(&self) -> &'static str {
        if self.has_tls {
            "SASL_SSL"
        } else {
            "SASL_PLAINTEXT"
        }
    }

    fn registry_urls(&self) -> Option<String> {
        (!self.registries.is_empty()).then(|| self.registries.join(","))
    }

    fn java(&self) -> Vec<String> {
        let module = if self.mechanism == "PLAIN" {
            "plain.PlainLoginModule"
        } else {
            "scram.ScramLoginModule"
        };
        let [user, password] = [self.user, self.password].map(quoted);
        let jaas = format!(
            "org.apache.kafka.common.security.{module} required username={user} password={password};"
        );
        let mut settings = vec![
            ("bootstrap.servers", self.servers.join(",")),
            ("security.protocol", self.protocol().to_owned()),
        ];
        if let Some(path) = &self.ca_file {
            settings.extend([
                ("ssl.truststore.type", "PEM".to_owned()),
                ("ssl.truststore.location", path.clone()),
            ]);
        }
        settings.extend([
            ("sasl.mechanism", self.mechanism.to_owned()),
            ("sasl.jaas.config", jaas),
            ("request.timeout.ms", "8000".to_owned()),
            ("socket.connection.setup.timeout.ms", "3000".to_owned()),
        ]);
        if let Some(urls) = self.registry_urls() {
            settings.extend([
                ("schema.registry.url", urls),
                ("basic.auth.credentials.source", "SASL_INHERIT".to_owned()),
            ]);
            if let Some(path) = &self.ca_file {
                settings.extend([
                    ("schema.registry.ssl.truststore.type", "PEM".to_owned()),
                    ("schema.registry.ssl.truststore.location", path.clone()),
                ]);
            }
        }
        settings
            .iter()
            .map(|(name, value)| format!("{name}={}", property_value(value)))
            .collect()
    }

    fn librdkafka(&self) -> Vec<(&'static str, String)> {
        let mut settings = vec![
            ("bootstrap.servers", self.servers.join(",")),
            ("security.protocol", self.protocol().to_owned()),
        ];
        settings.extend(self.ca_file.clone().map(|path| ("ssl.ca.location", path)));
        let others = [
            ("sasl.mechanism", self.mechanism),
            ("sasl.username", self.user),
            ("sasl.password", self.password),
            ("socket.timeout.ms", "10000"),
            ("request.timeout.ms", "5000"),
        ];
        settings.extend(others.map(|(name, value)| (name, value.to_owned())));
        settings
    }

    fn python(&self) -> Vec<String> {
        let dictionary = |variable: &str, entries: &[(&str, String)]| {
            let lines = entries
                .iter()
                .map(|(name, value)| format!("    \"{name}\": {},\n", quoted(value)));
            format!("{variable} = {{\n{}}}", lines.collect::<String>())
        };
        let mut dictionaries = vec![dictionary("cluster", &self.librdkafka())];
        if let Some(urls) = self.registry_urls() {
            let login = format!("{}:{}", self.user, self.password);
            let mut entries = vec![("url", urls), ("basic.auth.user.info", login)];
            entries.extend(self.ca_file.clone().map(|path| ("ssl.ca.location", path)));
            dictionaries.push(dictionary("registry", &entries));
        }
        dictionaries
    }

    /// A Go file for franz-go, whose function returns the options of `kgo.NewClient`.
    fn go(&self) -> Vec<String> {
        let (package, method) = match ScramMechanism::parse(self.mechanism) {
            Some(ScramMechanism::Sha256) => ("scram", "AsSha256Mechanism"),
            Some(ScramMechanism::Sha512) => ("scram", "AsSha512Mechanism"),
            None => ("plain", "AsMechanism"),
        };
        let (imports, roots, dial) = match &self.ca_file {
            Some(path) => (
                "\t\"crypto/tls\"\n\t\"crypto/x509\"\n\t\"log\"\n\t\"os\"\n",
                format!(
                    "\tpem, err := os.ReadFile({})\n\tif err != nil {{\n\t\tlog.Fatal(err)\n\t}}\n\
                     \troots := x509.NewCertPool()\n\troots.AppendCertsFromPEM(pem)\n",
                    quoted(path)
                ),
                "\t\tkgo.DialTLSConfig(&tls.Config{RootCAs: roots}),\n",
            ),
            None => (
                "",
                String::new(),
                if self.has_tls {
                    "\t\tkgo.DialTLS(),\n"
                } else {
                    ""
                },
            ),
        };
        let [user, password] = [self.user, self.password].map(quoted);
        let registry = self
            .registry_urls()
            .map(|urls| format!("\nconst registryURLs = {}", quoted(&urls)));
        let lines = [
            "package main\n".to_owned(),
            format!("import (\n{imports}\t\"time\"\n\n\t\"github.com/twmb/franz-go/pkg/kgo\""),
            format!("\t\"github.com/twmb/franz-go/pkg/sasl/{package}\"\n)\n"),
            format!("func clusterOptions() []kgo.Opt {{\n{roots}\treturn []kgo.Opt{{"),
            format!("\t\tkgo.SeedBrokers({}),", self.quoted_servers()),
            format!(
                "{dial}\t\tkgo.SASL({package}.Auth{{User: {user}, Pass: {password}}}.{method}()),"
            ),
            "\t\tkgo.DialTimeout(3 * time.Second),".to_owned(),
            "\t\tkgo.MetadataMinAge(time.Second),".to_owned(),
            "\t\tkgo.ProduceRequestTimeout(5 * time.Second),".to_owned(),
            "\t\tkgo.RequestTimeoutOverhead(3 * time.Second),".to_owned(),
            "\t}\n}".to_owned(),
        ];
        lines.into_iter().chain(registry).collect()
    }

    /// A module for KafkaJS, which exports the argument of `new Kafka`.
    fn javascript(&self) -> Vec<String> {
        let ssl = match &self.ca_file {
            Some(path) => format!(
                "{{ ca: [require(\"node:fs\").readFileSync({})] }}",
                quoted(path)
            ),
            None => self.has_tls.to_string(),
        };
        let [mechanism, user, password] =
            [&self.mechanism.to_lowercase(), self.user, self.password].map(quoted);
        let mut lines = vec![
            "module.exports = {".to_owned(),
            format!("  brokers: [{}],", self.quoted_servers()),
            format!("  ssl: {ssl},"),
            format!(
                "  sasl: {{ mechanism: {mechanism}, username: {user}, password: {password} }},"
            ),
            "  requestTimeout: 6500,".to_owned(),
            "};".to_owned(),
            // After a request has timed out, KafkaJS looks for a new leader only if its metadata is this old.
            "module.exports.producer = { metadataMaxAge: 3000 };".to_owned(),
        ];
        if let Some(url) = self.registries.first() {
            lines.extend([
                "module.exports.registry = {".to_owned(),
                format!("  host: {},", quoted(url)),
                format!("  auth: {{ username: {user}, password: {password} }},"),
            ]);
            if self.ca_file.is_some() && url.starts_with("https:") {
                lines.push(
                    "  agent: new (require(\"node:https\").Agent)(module.exports.ssl),".to_owned(),
                );
            }
            lines.push("};".to_owned());
        }
        lines
    }

    /// The command that saves the connection as the default profile.
    fn chronik(&self) -> Vec<String> {
        let tls = match &self.ca_file {
            Some(path) => format!(" --tls-ca {}", shell_word(path)),
            None => if self.has_tls { " --tls" } else { "" }.to_owned(),
        };
        let [servers, user, password] =
            [&self.servers.join(","), self.user, self.password].map(shell_word);
        let mechanism = self.mechanism;
        vec![
            format!(
                "CHRONIK_SASL_PASSWORD={password} chronik profile set {user} --use --save-password \\"
            ),
            format!("    --bootstrap {servers}{tls} \\"),
            format!("    --sasl-mechanism {mechanism} --sasl-username {user}"),
        ]
    }

    fn quoted_servers(&self) -> String {
        let servers: Vec<_> = self.servers.iter().map(|server| quoted(server)).collect();
        servers.join(", ")
    }
}

/// Returns a string literal that JAAS, Python, Go and JavaScript all read the same way.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// Escapes a value for a Java properties file, which Java reads as ISO 8859-1.
fn property_value(text: &str) -> String {
    let mut escaped = String::new();
    for unit in text.encode_utf16() {
        match u8::try_from(unit).map(char::from) {
            Ok('\\') => escaped += "\\\\",
            Ok(plain @ ' '..='~') => escaped.push(plain),
            Ok(_) | Err(_) => escaped += &format!("\\u{unit:04x}"),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    #[test]
    fn a_password_with_quotes_and_accents_stays_one_value() {
        let settings = ClientSettings {
            servers: vec!["a:9092".to_owned(), "b:9092".to_owned()],
            has_tls: true,
            ca_file: Some("/prod/ca.pem".to_owned()),
            mechanism: "SCRAM-SHA-512",
            user: "shop",
            password: "a\"b\\é",
            registries: &["https://a:8081".to_owned()],
        };
        let texts =
            [Format::Java, Format::Python, Format::Chronik].map(|format| settings.text(format));
        expect![[r#"
            bootstrap.servers=a:9092,b:9092
            security.protocol=SASL_SSL
            ssl.truststore.type=PEM
            ssl.truststore.location=/prod/ca.pem
            sasl.mechanism=SCRAM-SHA-512
            sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username="shop" password="a\\"b\\\\\u00e9";
            request.timeout.ms=8000
            socket.connection.setup.timeout.ms=3000
            schema.registry.url=https://a:8081
            basic.auth.credentials.source=SASL_INHERIT
            schema.registry.ssl.truststore.type=PEM
            schema.registry.ssl.truststore.location=/prod/ca.pem
            cluster = {
                "bootstrap.servers": "a:9092,b:9092",
                "security.protocol": "SASL_SSL",
                "ssl.ca.location": "/prod/ca.pem",
                "sasl.mechanism": "SCRAM-SHA-512",
                "sasl.username": "shop",
                "sasl.password": "a\"b\\é",
                "socket.timeout.ms": "10000",
                "request.timeout.ms": "5000",
            }
            registry = {
                "url": "https://a:8081",
                "basic.auth.user.info": "shop:a\"b\\é",
                "ssl.ca.location": "/prod/ca.pem",
            }
            CHRONIK_SASL_PASSWORD="a\"b\\é" chronik profile set shop --use --save-password \
                --bootstrap 'a:9092,b:9092' --tls-ca /prod/ca.pem \
                --sasl-mechanism SCRAM-SHA-512 --sasl-username shop"#]]
        .assert_eq(&texts.join("\n"));
    }
}
