//! The options of `chronik produce` that encode JSON with a subject's schema.

use bytes::Bytes;
use chronik_records::json_line::{Encode, Encoders, InputRecord};
use chronik_registry_client::Encoder;
use clap::builder::NonEmptyStringValueParser;
use clap::parser::ValueSource;
use clap::{Arg, ArgGroup, ArgMatches, Command};

use crate::args::{flag, option};
use crate::connection::Target;
use crate::connection::registry::explain;
use crate::output::note;
use crate::schema::version_option;
use crate::{Failure, usage};

pub(super) fn with_options(command: Command) -> Command {
    let subject =
        |name, help| option(name, "SUBJECT", help).value_parser(NonEmptyStringValueParser::new());
    let options: [Arg; 7] = [
        flag(
            "encode",
            "Read each value as JSON, and encode it with the schema of the subject TOPIC-value",
        ),
        subject(
            "value-subject",
            "As --encode, with the schema of this subject",
        ),
        version_option(
            "value-version",
            "Version of the values' subject [default: latest]",
        )
        .requires("encoded"),
        option(
            "value-message",
            "NAME",
            "Protobuf message of the values [default: the schema's first]",
        )
        .requires("encoded"),
        subject(
            "key-subject",
            "Read each key as JSON, and encode it with the schema of this subject; a string needs no quotes",
        ),
        version_option(
            "key-version",
            "Version of the keys' subject [default: latest]",
        )
        .requires("key-subject"),
        option(
            "key-message",
            "NAME",
            "Protobuf message of the keys [default: the schema's first]",
        )
        .requires("key-subject"),
    ];
    let encoded = ArgGroup::new("encoded")
        .args(["encode", "value-subject"])
        .multiple(true);
    command.args(options).group(encoded)
}

/// The encoders for the key and the value, each present only if a subject is given for it.
#[derive(Default)]
pub(super) struct Encoding {
    key: Option<Box<Encode<'static>>>,
    value: Option<Box<Encode<'static>>>,
}

impl Encoding {
    /// Fetches the schemas, before any input is read.
    pub(super) async fn new(
        args: &ArgMatches,
        topic: &str,
        target: &Target,
    ) -> Result<Self, Failure> {
        let text = |name: &str| args.get_one::<String>(name).cloned();
        let usual = args.get_flag("encode").then(|| format!("{topic}-value"));
        let key = text("key-subject");
        let value = text("value-subject").or(usual);
        if key.is_none() && value.is_none() {
            if args.value_source("registry-url") == Some(ValueSource::CommandLine) {
                note(
                    "chronik: warning: nothing is encoded without --encode, --value-subject or --key-subject",
                );
            }
            return Ok(Self::default());
        }
        if key.is_some()
            && !args.get_flag("json")
            && text("key").or_else(|| text("key-separator")).is_none()
        {
            return Err(usage(
                "--key-subject needs keys: pass --key, --key-separator or --json",
            ));
        }
        let registry = &target.registry.connect_beside(target).await?;
        let encoder = async |part: &str, subject: Option<String>| {
            let Some(subject) = subject else {
                return Ok::<_, Failure>(None);
            };
            let number = args
                .get_one::<Option<i32>>(&format!("{part}-version"))
                .copied()
                .flatten();
            let message = text(&format!("{part}-message"));
            let encoder = Encoder::new(registry, &subject, number, message.as_deref()).await;
            let encoder = encoder.map_err(explain)?;
            let encode: Box<Encode<'static>> = Box::new(move |json: &str| encoder.encode(json));
            Ok(Some(encode))
        };
        Ok(Self {
            key: encoder("key", key).await?,
            value: encoder("value", value).await?,
        })
    }

    /// Returns the encoders in the form that the parser of `--json` lines takes.
    pub(super) fn encoders(&self) -> Encoders<'_> {
        Encoders {
            key: self.key.as_deref(),
            value: self.value.as_deref(),
        }
    }

    /// Encodes a record that was read from a line of text or a file.
    pub(super) fn apply(&self, mut given: InputRecord) -> Result<InputRecord, String> {
        given.key = given.key.map(|key| self.encode_key(key)).transpose()?;
        if let (Some(encode), Some(value)) = (&self.value, &given.value) {
            let encoded = as_text(value).and_then(|json| encode(&json));
            let advice = if value.trim_ascii_start().starts_with(b"[") {
                "; each line is one record, so split an array of records first, as with `jq -c '.[]'`"
            } else {
                ""
            };
            given.value = Some(
                encoded
                    .map_err(|reason| format!("value: {reason}{advice}"))?
                    .into(),
            );
        }
        Ok(given)
    }

    pub(super) fn encode_key(&self, key: Bytes) -> Result<Bytes, String> {
        let Some(encode) = &self.key else {
            return Ok(key);
        };
        let encoded = as_text(&key).and_then(|text| {
            encode(&text).or_else(|reason| {
                if text.trim_start().starts_with(['{', '[', '"']) {
                    Err(reason)
                } else {
                    encode(&serde_json::Value::from(text).to_string())
                }
            })
        });
        encoded
            .map(Bytes::from)
            .map_err(|reason| format!("key: {reason}"))
    }
}

fn as_text(bytes: &[u8]) -> Result<String, String> {
    chronik_io::text::decode(bytes).map_err(|error| error.to_string())
}
