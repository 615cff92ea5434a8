//! Protobuf schemas, given as text or as a `FileDescriptorProto` in base64.
//!
//! Both forms become a [`File`], whose type names are then linked to the file itself, its
//! references and the built-in files. Out of scope: editions as text, and any import from a file or the network.

mod builtin;
mod compatibility;
mod decode;
mod descriptor;
mod editions;
mod encode;
mod known_options;
mod link;
mod model;
mod normalize;
mod option_text;
mod payload;
mod print;
mod tags;
#[cfg(test)]
mod tests;
mod text;
mod tokens;

use std::sync::OnceLock;

use self::model::{File, ImportKind};
use self::normalize::{CustomOptions, Entries};
use self::payload::{Codec, Layout};
use crate::columns::Walk;
use crate::json::Json;
use crate::{ColumnType, Import, Incompatibility, Invalid};

pub(crate) struct Parsed {
    /// The linked file, with names and order as they were written.
    file: File,
    /// The references by name, linked and resolved.
    imports: Vec<(String, File)>,
    canonical: String,
    /// Whether the schema was given as a descriptor. Reading a descriptor loses the custom options.
    is_from_descriptor: bool,
    /// The message layout for reading and writing records. It is built when the first record arrives, because most
    /// schemas are parsed only to be registered or compared.
    layout: OnceLock<Result<Layout, Invalid>>,
}

impl Parsed {
    pub(crate) fn parse(text: &str, imports: &[Import]) -> Result<Self, Invalid> {
        let mut file = read(text)?;
        let mut files = Vec::with_capacity(imports.len());
        for Import { name, text } in imports {
            let import = read(text).map_err(|cause| in_reference(name, &cause))?;
            files.push((name.clone(), import));
        }
        link::link(&mut file, &mut files)?;
        for (_, import) in &mut files {
            normalize::resolve(import, Entries::All);
        }
        Ok(Self {
            canonical: print::print(&file),
            file,
            imports: files,
            is_from_descriptor: decode::is_base64(text),
            layout: OnceLock::new(),
        })
    }

    pub(crate) fn canonical(&self) -> &str {
        &self.canonical
    }

    pub(crate) fn normalized(&self) -> String {
        let mut file = self.resolved(Entries::Trailing);
        normalize::sort(&mut file);
        print::print(&file)
    }

    pub(crate) fn decode(&self, payload: &[u8]) -> Result<(String, Option<String>), Invalid> {
        self.codec()?.decode(payload)
    }

    pub(crate) fn type_name(&self, message: usize) -> Option<&str> {
        self.codec().ok()?.layout.message_name(message)
    }

    pub(crate) fn message_of(&self, payload: &[u8]) -> Result<usize, Invalid> {
        Ok(self.codec()?.shown(payload)?.0)
    }

    pub(crate) fn column_type(
        &self,
        message: usize,
        walk: &mut Walk,
    ) -> Result<ColumnType, Invalid> {
        self.codec()?.column_type(message, walk)
    }

    pub(crate) fn validate(&self, payload: &[u8]) -> Result<(), Invalid> {
        self.codec()?.validate(payload)
    }

    pub(crate) fn check_validation(&self) -> Result<(), Invalid> {
        self.codec().map(drop)
    }

    pub(crate) fn encode(&self, json: &Json, message: Option<&str>) -> Result<Vec<u8>, Invalid> {
        self.codec()?.encode(json, message)
    }

    pub(crate) fn serialized(&self) -> Option<String> {
        Some(encode::encode(&self.file, &self.imports))
    }

    /// Whether both schemas describe the same types. A file counts as equivalent to the descriptor that `protoc`
    /// compiles from it. However, each message must have the same index in both schemas, because records identify their
    /// message by its index.
    pub(crate) fn is_equivalent(&self, other: &Self) -> bool {
        let custom = if self.is_from_descriptor || other.is_from_descriptor {
            CustomOptions::Ignore
        } else {
            CustomOptions::Compare
        };
        let comparable_text =
            |of: &Self| normalize::comparable_text(of.resolved(Entries::Trailing), custom);
        comparable_text(self) == comparable_text(other)
            && self.comparable_imports() == other.comparable_imports()
    }

    /// Whether `stored` is the form in which Karapace stores this descriptor. The comparison keeps map entries as
    /// messages, so that two files are equal only if their message indexes are equal.
    pub(crate) fn is_rewritten_as(&self, stored: &Self) -> bool {
        let kept = normalize::option_names(stored.file.clone());
        let bare = |of: &Self| {
            let mut file = of.file.clone();
            normalize::drop_annotations(&mut file, &kept);
            normalize::resolve(&mut file, Entries::Trailing);
            normalize::comparable_text(file, CustomOptions::Ignore)
        };
        self.is_from_descriptor && bare(self) == bare(stored)
    }

    pub(crate) fn incompatibilities(&self, writer: &Self) -> Result<Vec<Incompatibility>, Invalid> {
        let compare = |entries| {
            let [reader, writer] = [self, writer].map(|of| {
                let mut imports = of.imports.clone();
                if entries == Entries::Unmarked {
                    imports
                        .iter_mut()
                        .for_each(|(_, file)| normalize::resolve(file, entries));
                }
                (of.resolved(entries), imports)
            });
            compatibility::compare(
                &compatibility::Side::new(&reader.0, &reader.1),
                &compatibility::Side::new(&writer.0, &writer.1),
            )
        };
        let findings = compare(Entries::All)?;
        if findings.is_empty() {
            return Ok(findings);
        }
        // Compare again, this time treating messages that look like map entries as maps even if they lack the
        // `map_entry` option. Both interpretations have the same wire encoding, so the schemas are compatible if either
        // comparison passes.
        let as_maps = compare(Entries::Unmarked)?;
        Ok(std::cmp::min_by_key(findings, as_maps, Vec::len))
    }

    /// Returns the file that declares the records' messages. As in Confluent's serializers, a file without messages is
    /// replaced by its public import.
    fn record_file(&self) -> &File {
        let mut file = &self.file;
        // The loop is bounded, because references can form a cycle.
        for _ in 0..self.imports.len() {
            let mut public = file
                .imports
                .iter()
                .filter(|(kind, _)| *kind == ImportKind::Public);
            let imported = public.next().filter(|_| file.types.messages.is_empty());
            match imported
                .and_then(|(_, name)| self.imports.iter().find(|(other, _)| other == name))
            {
                Some((_, imported)) => file = imported,
                None => break,
            }
        }
        file
    }

    pub(crate) fn record_text(&self) -> String {
        print::print(self.record_file())
    }

    fn codec(&self) -> Result<Codec<'_>, Invalid> {
        let file = self.record_file();
        let layout = self.layout.get_or_init(|| Layout::new(file, &self.imports));
        let layout = layout.as_ref().map_err(Invalid::clone)?;
        Ok(Codec { file, layout })
    }

    fn resolved(&self, entries: Entries) -> File {
        let mut file = self.file.clone();
        normalize::resolve(&mut file, entries);
        file
    }

    /// The comparable form of the references. Built-in files are left out, because only some serializers register them
    /// as references.
    fn comparable_imports(&self) -> std::collections::BTreeSet<String> {
        let imports = self.imports.iter();
        imports
            .filter(|(name, _)| !builtin::exists(name))
            .map(|(_, file)| normalize::comparable_text(file.clone(), CustomOptions::Ignore))
            .collect()
    }
}

fn read(text: &str) -> Result<File, Invalid> {
    if text.trim().is_empty() {
        return Err(Invalid::new("the schema is empty"));
    }
    if !decode::is_base64(text) {
        return text::parse(text);
    }
    // The registry stores a descriptor as printed Protobuf text, so validate the descriptor by printing it and parsing
    // that text.
    let printed = print::print(&decode::decode(text)?);
    let invalid = |cause: &str| Invalid::new(format!("the descriptor is not valid: {cause}"));
    let file = text::parse(&printed).map_err(|cause| invalid(&cause.to_string()))?;
    if print::print(&file) != printed {
        return Err(invalid("one of its names is not an identifier"));
    }
    Ok(file)
}

fn in_reference(name: &str, cause: &Invalid) -> Invalid {
    Invalid::new(format!("in the reference \"{name}\": {cause}"))
}
