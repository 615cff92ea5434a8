//! Reads a schema from a file, together with its type and references.

use chronik_io::text::{NotText, decode};
use chronik_registry_client::{Definition, Format, Reference, detect_format};
use clap::{Arg, ArgMatches};

use crate::args::{args_of, parsed};
use crate::{Failure, text_file, usage};

#[derive(clap::Args)]
struct Options {
    /// Type of the schema [default: by the extension .avsc, .proto or .json, and by the content]
    #[arg(long = "type", value_name = "TYPE", ignore_case = true, value_parser = ["avro", "protobuf", "json"])]
    kind: Option<String>,
    /// A registered schema that the file uses as NAME: an Avro type, a Protobuf import or a $ref; repeatable [default
    /// version: latest]
    #[arg(long, value_name = "NAME=SUBJECT[:VERSION]", value_parser = parse_reference)]
    reference: Vec<Reference>,
}

pub(super) fn options() -> Vec<Arg> {
    args_of::<Options>()
}

/// Reads the schema at `path`. `-` means standard input.
pub(super) fn read(args: &ArgMatches, path: &str) -> Result<Definition, Failure> {
    let options: Options = parsed(args);
    let (file, text) = match path {
        "-" => (
            "standard input",
            text_file::read_standard_input(decode_schema),
        ),
        path => (path, text_file::read(path, decode_schema)),
    };
    let text = text.map_err(usage)?;
    if text.trim().is_empty() {
        return Err(usage(format!("{file} is empty")));
    }
    let format = match options
        .kind
        .as_ref()
        .map(|name| name.to_lowercase())
        .as_deref()
    {
        Some("avro") => Some(Format::Avro),
        Some("protobuf") => Some(Format::Protobuf),
        Some(_) => Some(Format::Json),
        None => detect_format(path, &text),
    };
    let format = format.ok_or_else(|| {
        usage(format!(
            "the type of the schema in {file} is unknown: pass --type avro, protobuf or json"
        ))
    })?;

    Ok(Definition {
        references: options.reference,
        ..Definition::new(format, text)
    })
}

/// Decodes a schema's text, and normalises its line endings to line feeds.
pub(crate) fn decode_schema(bytes: &[u8]) -> Result<String, NotText> {
    Ok(decode(bytes)?.replace("\r\n", "\n").replace('\r', "\n"))
}

fn parse_reference(text: &str) -> Result<Reference, &'static str> {
    let parts = text.split_once('=');
    let parts = parts.filter(|(name, target)| !name.is_empty() && !target.is_empty());
    let (name, target) = parts.ok_or("expected NAME=SUBJECT or NAME=SUBJECT:VERSION")?;
    // Treat the text after the last colon as a version only if it parses as one, because a subject with a context, such
    // as `:.eu:orders`, also contains colons.
    let numbered = target.rsplit_once(':');
    let numbered = numbered
        .and_then(|(subject, version)| Some((subject, super::parse_version(version).ok()?)));
    let (subject, version) = numbered.unwrap_or((target, None));
    Ok(Reference {
        name: name.to_owned(),
        subject: subject.to_owned(),
        version: version.unwrap_or(-1),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_type_comes_from_the_extension_and_then_from_the_content() {
        for (path, text, format) in [
            ("a.AVSC", "{", Some(Format::Avro)),
            ("a.proto", "", Some(Format::Protobuf)),
            ("a.json", r#"{"type":"string"}"#, Some(Format::Json)),
            ("a.json", r#"{"type":"record"}"#, Some(Format::Avro)),
            ("-", r#"{"type":"object"}"#, Some(Format::Json)),
            ("-", "// a\nsyntax = \"proto3\";", Some(Format::Protobuf)),
            ("-", r#"{"type":"string"}"#, None),
        ] {
            assert_eq!(detect_format(path, text), format, "{path} {text}");
        }
    }

    #[test]
    fn the_subject_of_a_reference_may_have_a_context() {
        for (text, subject, version) in [
            ("a=s:2", "s", 2),
            ("a=:.eu:s", ":.eu:s", -1),
            ("a=:.eu:s:latest", ":.eu:s", -1),
        ] {
            let reference = parse_reference(text).unwrap();
            assert_eq!((&*reference.subject, reference.version), (subject, version));
        }
        assert!(parse_reference("s:2").is_err());
    }
}
