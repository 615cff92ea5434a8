//! Rewrites a descriptor that uses Protobuf editions as proto3, or as proto2 if its features require that. This is
//! needed because the registry stores text, and clients parse that text without support for editions. Records keep
//! their meaning.
//!
//! Out of scope: message fields with `message_encoding = DELIMITED`. Without editions, only a proto2 group has that
//! encoding.

use std::collections::BTreeSet;

use prost::Message as _;
use prost_types::field_descriptor_proto::{Label, Type};

use super::descriptor::{Enum, Field, File, Message};
use crate::Invalid;

/// The editions 2023 and 2024, which have the same defaults for the wire format.
const EDITIONS: [i32; 2] = [1000, 1001];

const IMPLICIT: i32 = 2;
const REQUIRED: i32 = 3;
const CLOSED: i32 = 2;
const EXPANDED: i32 = 2;
const UNVERIFIED: i32 = 3;
const DELIMITED: i32 = 2;

/// The relevant fields of `google.protobuf.FeatureSet`.
#[derive(Clone, Copy, prost::Message)]
struct Features {
    #[prost(int32, optional, tag = "1")]
    presence: Option<i32>,
    #[prost(int32, optional, tag = "2")]
    enum_type: Option<i32>,
    #[prost(int32, optional, tag = "3")]
    repeated_encoding: Option<i32>,
    #[prost(int32, optional, tag = "4")]
    utf8_validation: Option<i32>,
    #[prost(int32, optional, tag = "5")]
    message_encoding: Option<i32>,
}

#[derive(prost::Message)]
struct FileOptions {
    #[prost(message, optional, tag = "50")]
    features: Option<Features>,
}

#[derive(prost::Message)]
struct FieldOptions {
    #[prost(message, optional, tag = "21")]
    features: Option<Features>,
}

#[derive(prost::Message)]
struct EnumOptions {
    #[prost(message, optional, tag = "7")]
    features: Option<Features>,
}

pub(super) fn lower(file: &mut File) -> Result<(), Invalid> {
    if !EDITIONS.contains(&file.edition()) {
        return Err(Invalid::new(
            "of the Protobuf editions, only 2023 and 2024 are supported",
        ));
    }
    let options = FileOptions::decode(file.options()).ok();
    let inherited = options
        .and_then(|options| options.features)
        .unwrap_or_default();
    let mut parts = Parts {
        needs_proto2: !file.extensions.is_empty(),
        fields: file
            .extensions
            .iter_mut()
            .map(|field| (field, false))
            .collect(),
        entries: BTreeSet::new(),
        inherited,
    };
    parts.add(&mut file.messages, &file.enums);
    let is_proto2 = |field: &Field| {
        let features = inherited.of_field(field);
        features.presence() == REQUIRED
            || features.utf8_validation() == UNVERIFIED
            || field.default_value.is_some()
    };
    let needs_proto2 = parts.needs_proto2 || parts.fields.iter().any(|(field, _)| is_proto2(field));
    for (field, is_in_entry) in parts.fields {
        let features = inherited.of_field(field);
        let kind = Type::try_from(field.wire_type()).unwrap_or(Type::Message);
        let is_map = parts
            .entries
            .contains(field.type_name().rsplit('.').next().unwrap_or_default());
        if kind == Type::Message
            && features.message_encoding() == DELIMITED
            && !is_in_entry
            && !is_map
        {
            return Err(Invalid::new(format!(
                "the field '{:.100}' has message_encoding = DELIMITED, which is not supported",
                field.name()
            )));
        }
        if field.label() == Label::Repeated as i32 {
            let is_packed = features.repeated_encoding() != EXPANDED;
            let is_packable = !matches!(
                kind,
                Type::String | Type::Bytes | Type::Message | Type::Group
            );
            if is_packable && is_packed == needs_proto2 {
                prost::encoding::bool::encode(2, &is_packed, field.options.get_or_insert_default());
            }
        } else if features.presence() == REQUIRED {
            field.label = Some(Label::Required as i32);
        } else if !needs_proto2
            && !is_in_entry
            && field.oneof_index.is_none()
            && kind != Type::Message
        {
            field.proto3_optional = Some(features.presence() != IMPLICIT);
        }
    }
    file.syntax = Some(if needs_proto2 { "proto2" } else { "proto3" }.to_owned());
    Ok(())
}

impl Features {
    /// Returns the features of a field. The field's own settings override those of the file, which are in `self`. The
    /// supported editions allow field features only at these two levels.
    fn of_field(self, field: &Field) -> Self {
        let own = FieldOptions::decode(field.options()).ok();
        let own = own.and_then(|options| options.features).unwrap_or_default();
        Self {
            presence: own.presence.or(self.presence),
            repeated_encoding: own.repeated_encoding.or(self.repeated_encoding),
            utf8_validation: own.utf8_validation.or(self.utf8_validation),
            message_encoding: own.message_encoding.or(self.message_encoding),
            ..self
        }
    }
}

struct Parts<'a> {
    inherited: Features,
    /// All fields of the file, each with a flag for whether it is the key or the value of a map.
    fields: Vec<(&'a mut Field, bool)>,
    /// The names of the entry messages of maps.
    entries: BTreeSet<String>,
    needs_proto2: bool,
}

impl<'a> Parts<'a> {
    /// Collects the fields of `messages` recursively. The nesting limit of `prost` bounds the depth.
    fn add(&mut self, messages: &'a mut [Message], enums: &[Enum]) {
        for enumeration in enums {
            let own = EnumOptions::decode(enumeration.options()).ok();
            let own = own.and_then(|options| options.features?.enum_type);
            self.needs_proto2 |= own.or(self.inherited.enum_type) == Some(CLOSED);
        }
        for message in messages {
            self.needs_proto2 |=
                !message.extension_ranges.is_empty() || !message.extensions.is_empty();
            let options = prost_types::MessageOptions::decode(message.options());
            let is_entry = options.is_ok_and(|options| options.map_entry());
            self.entries
                .extend(is_entry.then(|| message.name().to_owned()));
            let fields = message.fields.iter_mut().chain(&mut message.extensions);
            self.fields.extend(fields.map(|field| (field, is_entry)));
            self.add(&mut message.messages, &message.enums);
        }
    }
}
