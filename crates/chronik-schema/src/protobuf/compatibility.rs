//! Finds the reasons why a reader's schema cannot read the records of a writer's schema.
//!
//! Messages are matched by name, and fields by number and encoding. Each pair of messages is
//! compared once, from a queue, so recursive and long chains of messages need no stack. The rules
//! have the names that Confluent's registry gives them. Out of scope: enum values, options, services and
//! extensions, which do not change how a record is read.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use prost_types::field_descriptor_proto::{Label, Type as WireType};

use super::model::{Field, File, Message, Oneof, Type};
use super::print::{label_text, type_text};
use crate::{Budget, Incompatibility, Invalid};

/// The comparison stops at this many findings.
const FINDINGS_MAX: usize = 100;

/// One side of a comparison, the reader or the writer: a resolved file and the messages that it can refer to. Built-in
/// messages are left out, because they are the same on both sides.
pub(super) struct Side<'a> {
    file: &'a File,
    /// The messages by full name, each with the length of the package prefix in that name.
    messages: BTreeMap<&'a str, (&'a Message, usize)>,
}

impl<'a> Side<'a> {
    pub(super) fn new(file: &'a File, imports: &'a [(String, File)]) -> Self {
        let mut messages = BTreeMap::new();
        for file in std::iter::once(file).chain(imports.iter().map(|(_, file)| file)) {
            let prefix = file.package.as_ref().map_or(0, |package| package.len() + 1);
            let mut pending: Vec<_> = file.types.messages.iter().collect();
            while let Some(message) = pending.pop() {
                let name = message.full_name.as_str();
                messages.entry(name).or_insert((message, prefix));
                pending.extend(message.types.messages.iter().chain(message.groups()));
            }
        }
        Self { file, messages }
    }

    /// Returns the name of a message without its package, and its definition unless it is built in.
    fn find(&self, ty: &'a Type) -> (&'a str, Option<&'a Message>) {
        let name = match ty {
            Type::Named(name) => &*name.full,
            Type::Group(body) => return ("", Some(body)),
            Type::Scalar(_) | Type::Map(..) => "",
        };
        match self.messages.get(name) {
            Some((message, prefix)) => (&name[*prefix..], Some(message)),
            None => (name, None),
        }
    }
}

pub(super) fn compare<'a>(
    reader: &'a Side<'a>,
    writer: &'a Side<'a>,
) -> Result<Vec<Incompatibility>, Invalid> {
    let mut comparison = Comparison {
        reader,
        writer,
        pending: VecDeque::new(),
        seen: BTreeSet::new(),
        findings: Vec::new(),
    };
    if reader.file.package != writer.file.package {
        let [reader, writer] = [reader, writer].map(|side| match &side.file.package {
            Some(package) => format!("the package '{package}'"),
            None => "no package".to_owned(),
        });
        let message = format!("the reader's schema has {reader}, but the writer's has {writer}");
        comparison.report("PACKAGE_CHANGED", "", message);
    }
    comparison.match_by_name(&reader.file.types.messages, &writer.file.types.messages);
    let mut budget = Budget::default();
    while comparison.findings.len() < FINDINGS_MAX
        && let Some((reader, writer)) = comparison.pending.pop_front()
    {
        let size = |message: &Message| message.all_fields().count() + message.types.messages.len();
        budget.spend_many(1 + size(reader) + size(writer))?;
        comparison.messages(reader, writer);
    }
    Ok(comparison.findings)
}

struct Comparison<'a> {
    reader: &'a Side<'a>,
    writer: &'a Side<'a>,
    /// The message pairs that are still to be compared, each as (reader's message, writer's message).
    pending: VecDeque<(&'a Message, &'a Message)>,
    seen: BTreeSet<(&'a str, &'a str)>,
    findings: Vec<Incompatibility>,
}

type FieldsByNumber<'a> = BTreeMap<i32, (&'a Field, Option<&'a Oneof>)>;

impl<'a> Comparison<'a> {
    fn match_by_name(&mut self, readers: &'a [Message], writers: &'a [Message]) {
        let readers: BTreeMap<_, _> = readers.iter().map(|m| (&m.name, m)).collect();
        for writer in writers {
            if let Some(reader) = readers.get(&writer.name) {
                self.enqueue(reader, writer);
                continue;
            }
            let name = &writer.full_name[1..];
            let message = format!(
                "the writer's schema has the message '{name}', but the reader's does not; \
                 a message cannot be removed or renamed"
            );
            self.report("MESSAGE_REMOVED", name, message);
        }
    }

    fn enqueue(&mut self, reader: &'a Message, writer: &'a Message) {
        if self.seen.insert((&reader.full_name, &writer.full_name)) {
            self.pending.push_back((reader, writer));
        }
    }

    fn messages(&mut self, reader: &'a Message, writer: &'a Message) {
        let [read, written] = [reader, writer].map(|message| {
            let fields = message.all_fields().map(|entry| (entry.0.number, entry));
            fields.collect::<FieldsByNumber>()
        });
        let path = |name: &str| format!("{}.{name}", &reader.full_name[1..]);
        for (number, (field, _)) in &read {
            let other = written.get(number).map(|(field, _)| *field);
            if let Some(other) = other {
                self.fields(&path(&field.name), field, other);
            }
            if is_required(field) && !other.is_some_and(is_required) {
                let message = format!(
                    "the reader's schema requires the field {}, but the writer's does not; \
                     make it optional",
                    named(field)
                );
                self.report("REQUIRED_FIELD_ADDED", &path(&field.name), message);
            }
        }
        let oneofs: BTreeSet<_> = reader.oneofs.iter().map(|oneof| &oneof.name).collect();
        for (number, (field, oneof)) in &written {
            if is_required(field) && !read.contains_key(number) {
                let message = format!(
                    "the writer's schema requires the field {}, but the reader's does not have it",
                    named(field)
                );
                self.report("REQUIRED_FIELD_REMOVED", &path(&field.name), message);
            }
            let kept_in = read.get(number).and_then(|(_, oneof)| *oneof);
            if let Some(Oneof { name, .. }) = oneof
                && oneofs.contains(name)
                && kept_in.is_none_or(|oneof| oneof.name != *name)
            {
                let message = format!(
                    "the oneof '{name}' has the field {} in the writer's schema, but not in the \
                     reader's, which would find the oneof unset",
                    named(field)
                );
                self.report("ONEOF_FIELD_REMOVED", &path(&field.name), message);
            }
        }
        for oneof in &reader.oneofs {
            self.moves_into(&path(&oneof.name), oneof, &written);
        }
        self.match_by_name(&reader.types.messages, &writer.types.messages);
    }

    /// Reports fields that the reader has in `oneof` but that the writer can set at the same time. A oneof keeps only
    /// one value, so the other value would be lost.
    fn moves_into(&mut self, path: &str, oneof: &Oneof, written: &FieldsByNumber) {
        let origins = || oneof.fields.iter().filter_map(|f| written.get(&f.number));
        let Some((first, first_origin)) = origins().next() else {
            return;
        };
        let are_exclusive = |origin: &Option<&Oneof>| {
            first_origin
                .zip(*origin)
                .is_some_and(|(a, b)| a.name == b.name)
        };
        let Some((second, _)) = origins().skip(1).find(|(_, o)| !are_exclusive(o)) else {
            return;
        };
        let rule = match origins().filter(|(_, origin)| origin.is_none()).count() {
            0 | 1 => "FIELD_MOVED_TO_EXISTING_ONEOF",
            _ => "MULTIPLE_FIELDS_MOVED_TO_ONEOF",
        };
        let message = format!(
            "the reader's schema has the fields {} and {} in the oneof '{}', but the writer can \
             set both, and one value would be lost",
            named(first),
            named(second),
            oneof.name
        );
        self.report(rule, path, message);
    }

    fn fields(&mut self, path: &str, reader: &'a Field, writer: &'a Field) {
        let broken = self.types(&reader.ty, &writer.ty);
        let Some((rule, reason)) = broken.or_else(|| labels(reader, writer)) else {
            return;
        };
        let [read, written] = [reader, writer].map(|field| {
            let label = label_text(field.label);
            format!("{label}{} {}", type_text(&field.ty), field.name)
        });
        let message = format!(
            "field {} is '{read}' in the reader's schema, but '{written}' in the writer's; \
             {reason}, so the changed field needs a new number",
            reader.number
        );
        self.report(rule, path, message);
    }

    /// Compares the types of a field. Returns the broken rule and the reason, or `None` if the types are compatible.
    fn types(&mut self, reader: &'a Type, writer: &'a Type) -> Option<Broken> {
        if let (Type::Map(key, value), Type::Map(written_key, written_value)) = (reader, writer) {
            let keys = self.types(key, written_key);
            return keys.or_else(|| self.types(value, written_value));
        }
        let different = "these types are encoded differently";
        match (Encoding::of(reader), Encoding::of(writer)) {
            (Encoding::Message, Encoding::Message) | (Encoding::Group, Encoding::Group) => {
                let read = self.reader.find(reader);
                let written = self.writer.find(writer);
                let is_same_name = match (read.1, written.1) {
                    (Some(_), Some(_)) => read.0 == written.0,
                    _ => type_text(reader) == type_text(writer),
                };
                if !is_same_name {
                    return Some(("FIELD_NAMED_TYPE_CHANGED", "these are different messages"));
                }
                self.enqueue(read.1?, written.1?);
                None
            }
            (read, written) if read == written => None,
            (read, written) if read.is_scalar() && written.is_scalar() => {
                Some(("FIELD_SCALAR_KIND_CHANGED", different))
            }
            _ => Some(("FIELD_KIND_CHANGED", different)),
        }
    }

    fn report(&mut self, rule: &'static str, path: &str, message: String) {
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push(Incompatibility {
                rule,
                path: path.to_owned(),
                message,
            });
        }
    }
}

type Broken = (&'static str, &'static str);

/// Compares the labels of a field (`optional`, `required` or `repeated`), and returns the broken rule, if any. Only
/// numeric fields are checked, because strings, bytes and messages are encoded alike whether they are repeated or not.
fn labels(reader: &Field, writer: &Field) -> Option<Broken> {
    let encoding = Encoding::of(&reader.ty);
    let is_repeated = |field: &Field| field.label == Some(Label::Repeated);
    let reason = if !encoding.is_scalar() || encoding == Encoding::Bytes {
        return None;
    } else if is_repeated(reader) != is_repeated(writer) {
        "repeated numbers can be packed, which a single number cannot"
    } else if is_required(writer) && reader.label == Some(Label::Optional) {
        "a required number must stay required"
    } else {
        return None;
    };
    Some(("FIELD_NUMERIC_LABEL_CHANGED", reason))
}

/// How a type is encoded on the wire. Types with the same encoding can replace each other.
#[derive(Clone, Copy, PartialEq)]
enum Encoding {
    Varint,
    ZigZag,
    Fixed32,
    Fixed64,
    Float,
    Double,
    Bytes,
    Message,
    Group,
    Map,
}

impl Encoding {
    fn of(ty: &Type) -> Self {
        use WireType as W;
        match ty {
            Type::Named(name) if name.is_enum => Self::Varint,
            Type::Named(_) | Type::Scalar(W::Message) => Self::Message,
            Type::Group(_) | Type::Scalar(W::Group) => Self::Group,
            Type::Map(..) => Self::Map,
            Type::Scalar(W::Int32 | W::Int64 | W::Uint32 | W::Uint64 | W::Bool | W::Enum) => {
                Self::Varint
            }
            Type::Scalar(W::Sint32 | W::Sint64) => Self::ZigZag,
            Type::Scalar(W::Fixed32 | W::Sfixed32) => Self::Fixed32,
            Type::Scalar(W::Fixed64 | W::Sfixed64) => Self::Fixed64,
            Type::Scalar(W::Float) => Self::Float,
            Type::Scalar(W::Double) => Self::Double,
            Type::Scalar(W::String | W::Bytes) => Self::Bytes,
        }
    }

    fn is_scalar(self) -> bool {
        !matches!(self, Self::Message | Self::Group | Self::Map)
    }
}

fn is_required(field: &Field) -> bool {
    field.label == Some(Label::Required)
}

fn named(field: &Field) -> String {
    format!("'{}' (number {})", field.name, field.number)
}
