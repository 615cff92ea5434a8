//! The options of `chronik produce` that encode JSON with a subject's schema.

use bytes::Bytes;
use chronik_records::json_line::{Encode, Encoders, InputRecord, encode_key};
use chronik_registry_client::Encoder;
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, ArgMatches, Command};

use crate::args::{args_of, parsed};
use crate::connection::Target;
use crate::connection::registry::explain;
use crate::connection::{is_on_command_line, settings};
use crate::output::{self, note};
use crate::schema::{VersionNumber, parse_version};
use crate::{Failure, usage};

#[derive(clap::Args)]
struct Options {
    /// Read each value as JSON, and encode it with the schema of the subject TOPIC-value
    #[arg(long)]
    encode: bool,
    /// As --encode, with the schema of this subject
    #[arg(long, value_name = "SUBJECT", value_parser = NonEmptyStringValueParser::new())]
    value_subject: Option<String>,
    /// Version of the values' subject [default: latest]
    #[arg(long, value_name = "N", value_parser = parse_version, requires = "encoded")]
    value_version: Option<VersionNumber>,
    /// Protobuf message of the values [default: the schema's first]
    #[arg(long, value_name = "NAME", requires = "encoded")]
    value_message: Option<String>,
    /// Read each key as JSON, and encode it with the schema of this subject; a string needs no quotes
    #[arg(long, value_name = "SUBJECT", value_parser = NonEmptyStringValueParser::new())]
    key_subject: Option<String>,
    /// Version of the keys' subject [default: latest]
    #[arg(long, value_name = "N", value_parser = parse_version, requires = "key_subject")]
    key_version: Option<VersionNumber>,
    /// Protobuf message of the keys [default: the schema's first]
    #[arg(long, value_name = "NAME", requires = "key_subject")]
    key_message: Option<String>,
}

pub(super) fn with_options(command: Command) -> Command {
    let options = args_of::<Options>();
    let encoded = ArgGroup::new("encoded")
        .args(["encode", "value_subject"])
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
        has_keys: bool,
        target: &Target,
    ) -> Result<Self, Failure> {
        let flags: Options = parsed(args);
        let usual = flags.encode.then(|| format!("{topic}-value"));
        let key = flags.key_subject;
        let value = flags.value_subject.or(usual);
        if key.is_none() && value.is_none() {
            if is_on_command_line(args, settings::REGISTRY_URL) {
                note(
                    "chronik: warning: nothing is encoded without --encode, --value-subject or --key-subject",
                );
            }
            return Ok(Self::default());
        }
        if key.is_some() && !output::is_json(args) && !has_keys {
            return Err(usage(
                "--key-subject needs keys: pass --key, --key-separator or --json",
            ));
        }
        let registry = &target.registry.connect_beside(target).await?;
        let encoder = async |subject: Option<String>,
                             number: Option<VersionNumber>,
                             message: Option<String>| {
            let Some(subject) = subject else {
                return Ok::<_, Failure>(None);
            };
            let encoder =
                Encoder::new(registry, &subject, number.flatten(), message.as_deref()).await;
            let encoder = encoder.map_err(explain)?;
            let encode: Box<Encode<'static>> = Box::new(move |json: &str| encoder.encode(json));
            Ok(Some(encode))
        };
        Ok(Self {
            key: encoder(key, flags.key_version, flags.key_message).await?,
            value: encoder(value, flags.value_version, flags.value_message).await?,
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
        let encoded = as_text(&key).and_then(|text| encode_key(encode, &text));
        encoded
            .map(Bytes::from)
            .map_err(|reason| format!("key: {reason}"))
    }
}

fn as_text(bytes: &[u8]) -> Result<String, String> {
    chronik_io::text::decode(bytes).map_err(|error| error.to_string())
}
