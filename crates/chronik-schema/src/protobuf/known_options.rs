//! The options that survive conversion between text and descriptors: the standard options and those of
//! `confluent/meta.proto`. Out of scope: other custom options, which Confluent's registry drops too.

use prost::encoding::{self, DecodeContext, WireType};

use super::model::{Setting, Value};
use super::normalize::resolved_options;

/// A field of an options message: its name, number and type. Each table of these fields lists the options in the order
/// in which they are printed.
pub(super) struct Known(&'static str, u32, Kind);

enum Kind {
    Bool,
    Text,
    /// The names of the enum's values, indexed by number.
    Enum(&'static [&'static str]),
    Message(&'static [Known]),
    Repeated(&'static Kind),
}

use Kind::{Bool, Enum, Message, Repeated, Text};

#[rustfmt::skip]
pub(super) const FILE: &[Known] = &[
    Known("java_package", 1, Text),
    Known("java_outer_classname", 8, Text),
    Known("java_multiple_files", 10, Bool),
    Known("java_generate_equals_and_hash", 20, Bool),
    Known("java_string_check_utf8", 27, Bool),
    Known("optimize_for", 9, Enum(&["", "SPEED", "CODE_SIZE", "LITE_RUNTIME"])),
    Known("go_package", 11, Text),
    Known("cc_generic_services", 16, Bool),
    Known("java_generic_services", 17, Bool),
    Known("py_generic_services", 18, Bool),
    Known("deprecated", 23, Bool),
    Known("cc_enable_arenas", 31, Bool),
    Known("objc_class_prefix", 36, Text),
    Known("csharp_namespace", 37, Text),
    Known("swift_prefix", 39, Text),
    Known("php_class_prefix", 40, Text),
    Known("php_namespace", 41, Text),
    Known("php_metadata_namespace", 44, Text),
    Known("ruby_package", 45, Text),
    meta("confluent.file_meta"),
];
pub(super) const MESSAGE: &[Known] = &[
    Known("message_set_wire_format", 1, Bool),
    Known("no_standard_descriptor_accessor", 2, Bool),
    Known("deprecated", 3, Bool),
    Known("map_entry", 7, Bool),
    meta("confluent.message_meta"),
];
#[rustfmt::skip]
pub(super) const FIELD: &[Known] = &[
    Known("ctype", 1, Enum(&["STRING", "CORD", "STRING_PIECE"])),
    Known("packed", 2, Bool),
    Known("jstype", 6, Enum(&["JS_NORMAL", "JS_STRING", "JS_NUMBER"])),
    Known("deprecated", 3, Bool),
    Known("debug_redact", 16, Bool),
    Known("retention", 17, Enum(&["RETENTION_UNKNOWN", "RETENTION_RUNTIME", "RETENTION_SOURCE"])),
    meta("confluent.field_meta"),
];
pub(super) const ENUM: &[Known] = &[
    Known("allow_alias", 2, Bool),
    Known("deprecated", 3, Bool),
    meta("confluent.enum_meta"),
];
pub(super) const ENUM_VALUE: &[Known] = &[
    Known("deprecated", 1, Bool),
    Known("debug_redact", 3, Bool),
    meta("confluent.enum_value_meta"),
];
pub(super) const SERVICE: &[Known] = &[Known("deprecated", 33, Bool)];
#[rustfmt::skip]
pub(super) const METHOD: &[Known] = &[
    Known("deprecated", 33, Bool),
    Known("idempotency_level", 34, Enum(&["IDEMPOTENCY_UNKNOWN", "NO_SIDE_EFFECTS", "IDEMPOTENT"])),
];

const META: &[Known] = &[
    Known("doc", 1, Text),
    Known("params", 2, Repeated(&Message(PARAMETER))),
    Known("tags", 3, Repeated(&Text)),
    Known("rules", 4, Repeated(&Message(RULE))),
];
const PARAMETER: &[Known] = &[Known("key", 1, Text), Known("value", 2, Text)];
const RULE: &[Known] = &[
    Known("name", 1, Text),
    Known("doc", 2, Text),
    Known("expr", 3, Text),
    Known("sql", 4, Text),
];

const fn meta(name: &'static str) -> Known {
    Known(name, 1088, Message(META))
}

/// Whether an option survives conversion to a descriptor. The setting must already be resolved.
pub(super) fn is_kept_in_descriptors(setting: &Setting) -> bool {
    let tables = [FILE, MESSAGE, FIELD, ENUM, ENUM_VALUE, SERVICE, METHOD];
    setting.is("default")
        || setting.is("json_name")
        || tables
            .into_iter()
            .flatten()
            .any(|known| known.is_set_by(setting))
}

impl Known {
    fn is_custom(&self) -> bool {
        self.0.contains('.')
    }

    fn is_set_by(&self, setting: &Setting) -> bool {
        self.0 == setting.name && self.is_custom() == setting.is_custom
    }
}

/// Decodes an options message. Returns `None` if the bytes are not a valid message.
pub(super) fn decode(table: &[Known], bytes: &[u8]) -> Option<Vec<Setting>> {
    let entries = decode_message(table, bytes)?.into_iter();
    let settings = entries.map(|(known, value)| Setting {
        is_custom: known.is_custom(),
        ..Setting::standard(known.0, value)
    });
    Some(settings.collect())
}

/// One occurrence of a field on the wire.
#[derive(Clone, Copy)]
enum Raw<'a> {
    Varint(u64),
    Bytes(&'a [u8]),
}

fn decode_message<'t>(table: &'t [Known], mut bytes: &[u8]) -> Option<Vec<(&'t Known, Value)>> {
    let mut fields = Vec::new();
    while !bytes.is_empty() {
        let (number, wire_type) = encoding::decode_key(&mut bytes).ok()?;
        let raw = match wire_type {
            WireType::Varint => Raw::Varint(encoding::decode_varint(&mut bytes).ok()?),
            WireType::LengthDelimited => {
                let length = usize::try_from(encoding::decode_varint(&mut bytes).ok()?).ok()?;
                Raw::Bytes(bytes.split_off(..length)?)
            }
            other => {
                encoding::skip_field(other, number, &mut bytes, DecodeContext::default()).ok()?;
                continue;
            }
        };
        fields.push((number, raw));
    }
    let entries = table.iter().filter_map(|known| {
        let occurrences = fields.iter().filter(|(number, _)| *number == known.1);
        let occurrences: Vec<_> = occurrences.map(|(_, raw)| *raw).collect();
        Some((known, decode_value(&known.2, &occurrences)?))
    });
    Some(entries.collect())
}

/// Returns `None` if the field is missing or holds a value of the wrong type.
fn decode_value(kind: &Kind, occurrences: &[Raw]) -> Option<Value> {
    Some(match (kind, *occurrences.last()?) {
        (Bool, Raw::Varint(number)) => Value::Word((number != 0).to_string()),
        (Enum(names), Raw::Varint(number)) => {
            let name = names.get(usize::try_from(number).ok()?)?;
            Value::Word((!name.is_empty()).then(|| (*name).to_owned())?)
        }
        (Text, Raw::Bytes(bytes)) => Value::String(bytes.to_vec()),
        (Repeated(kind), _) => {
            let items = occurrences
                .chunks(1)
                .map(|occurrence| decode_value(kind, occurrence));
            Value::List(items.collect::<Option<_>>()?)
        }
        (Message(table), Raw::Bytes(_)) => {
            // Protobuf merges multiple occurrences of a non-repeated message. Concatenating their bytes has that
            // effect.
            let parts = occurrences.iter().flat_map(|raw| match raw {
                Raw::Bytes(bytes) => *bytes,
                Raw::Varint(_) => &[],
            });
            let entries = decode_message(table, &parts.copied().collect::<Vec<_>>())?.into_iter();
            Value::Message(entries.map(|(known, v)| (known.0.to_owned(), v)).collect())
        }
        _ => return None,
    })
}

/// Encodes an options message. Returns `None` if none of the settings is in the table.
pub(super) fn encode(table: &[Known], settings: &[Setting]) -> Option<Vec<u8>> {
    let settings = resolved_options(settings.to_vec());
    let bytes = encode_message(table, |known| {
        let setting = settings.iter().rfind(|setting| known.is_set_by(setting));
        setting.map(|setting| &setting.value)
    });
    (!bytes.is_empty()).then_some(bytes)
}

fn encode_message<'v>(table: &[Known], find: impl Fn(&Known) -> Option<&'v Value>) -> Vec<u8> {
    let mut fields: Vec<_> = table.iter().filter_map(|k| Some((k, find(k)?))).collect();
    fields.sort_by_key(|(known, _)| known.1);
    let mut bytes = Vec::new();
    for (known, value) in fields {
        encode_value(known.1, &known.2, value, &mut bytes);
    }
    bytes
}

/// Appends `value` to `bytes` as the field `number`. Writes nothing if the value does not match the type `kind`.
fn encode_value(number: u32, kind: &Kind, value: &Value, bytes: &mut Vec<u8>) {
    match (kind, value) {
        (Bool, Value::Word(word)) => encoding::bool::encode(number, &(word == "true"), bytes),
        (Enum(names), Value::Word(word)) => {
            if let Some((index, _)) = (0..).zip(*names).find(|(_, name)| *name == word) {
                encoding::int32::encode(number, &index, bytes);
            }
        }
        (Text, Value::String(text)) => encoding::bytes::encode(number, text, bytes),
        (Repeated(kind), _) => {
            for item in value.items() {
                encode_value(number, kind, item, bytes);
            }
        }
        (Message(table), Value::Message(entries)) => {
            let find = |known: &Known| entries.iter().find(|e| e.0 == known.0).map(|e| &e.1);
            encoding::bytes::encode(number, &encode_message(table, find), bytes);
        }
        _ => {}
    }
}
