//! Finds the declaration of every type name and custom option, and refuses names and field numbers
//! that are used twice.
//!
//! As in Confluent's registry, a file can use all of its references and the built-in files even without importing them,
//! and an undeclared option is accepted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use prost_types::field_descriptor_proto::Label;

use super::model::{Extension, Field, File, Message, Setting, Type, TypeName, Types};
use super::{builtin, in_reference};
use crate::{DEPTH_MAX, Invalid};

/// The maximum length of a full name. It bounds memory, because linking copies the name of a scope into every name
/// within that scope.
pub(super) const NAME_BYTES_MAX: usize = 512;

pub(super) fn link(file: &mut File, imports: &mut [(String, File)]) -> Result<(), Invalid> {
    // Declare the schema first, then its references, then the built-in files, because the first declaration of a name
    // takes precedence.
    let mut symbols = Symbols::new();
    symbols.declare_file(file, None)?;
    for (name, import) in imports.iter() {
        let declared = symbols.declare_file(import, None);
        declared.map_err(|cause| in_reference(name, &cause))?;
    }
    for (name, builtin) in builtin::files() {
        symbols.declare_file(builtin, Some(name))?;
    }
    for (name, import) in imports.iter_mut() {
        let linked = Linker::link(&mut symbols, import, "");
        linked.map_err(|cause| in_reference(name, &cause))?;
    }
    let known: BTreeSet<_> = imports.iter().map(|(name, _)| name).collect();
    let mut names = file.imports.iter().map(|(_, name)| name);
    let hint = match names.find(|name| !known.contains(name) && !builtin::exists(name)) {
        Some(name) => format!("; the import \"{name}\" is not among the schema's references"),
        None => String::new(),
    };
    Linker::link(&mut symbols, file, &hint)
}

/// The tree of all names. A scope is an index into it.
struct Symbols(Vec<Symbol>);

#[derive(Default)]
struct Symbol {
    /// The full name with a leading dot, or empty for the root.
    full_name: Arc<str>,
    parent: Option<usize>,
    children: BTreeMap<String, usize>,
    /// `None` for a package.
    kind: Option<Kind>,
    builtin: Option<&'static str>,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Message,
    Enum,
    Extension { is_repeated: bool },
}

impl Symbols {
    fn new() -> Self {
        Self(vec![Symbol::default()])
    }

    fn declare_file(&mut self, file: &File, builtin: Option<&'static str>) -> Result<(), Invalid> {
        let scope = self.package(file)?;
        self.declare_types(scope, &file.types, builtin)
    }

    fn declare_types(
        &mut self,
        scope: usize,
        types: &Types,
        builtin: Option<&'static str>,
    ) -> Result<(), Invalid> {
        for enumeration in &types.enums {
            self.declare(scope, &enumeration.name, Kind::Enum, builtin)?;
        }
        let extensions = || types.extends.iter().flat_map(|extend| &extend.fields);
        for field in extensions() {
            let is_repeated = field.label == Some(Label::Repeated);
            self.declare(scope, &field.name, Kind::Extension { is_repeated }, builtin)?;
        }
        let groups = extensions().filter_map(Field::group);
        let mut messages = types.messages.iter().chain(groups);
        messages.try_for_each(|message| self.declare_message(scope, message, builtin))
    }

    fn declare_message(
        &mut self,
        scope: usize,
        message: &Message,
        builtin: Option<&'static str>,
    ) -> Result<(), Invalid> {
        let scope = self.declare(scope, &message.name, Kind::Message, builtin)?;
        for group in message.groups() {
            self.declare_message(scope, group, builtin)?;
        }
        self.declare_types(scope, &message.types, builtin)
    }

    fn declare(
        &mut self,
        scope: usize,
        name: &str,
        kind: Kind,
        builtin: Option<&'static str>,
    ) -> Result<usize, Invalid> {
        let index = self.enter(scope, name)?;
        let symbol = &mut self.0[index];
        if symbol.kind.is_none() {
            symbol.kind = Some(kind);
            symbol.builtin = builtin;
        }
        Ok(index)
    }

    fn package(&mut self, file: &File) -> Result<usize, Invalid> {
        let mut parts = file.package.iter().flat_map(|package| package.split('.'));
        if parts.clone().count() > DEPTH_MAX {
            return Err(Invalid::new(format!(
                "the package name has more than {DEPTH_MAX} parts"
            )));
        }
        parts.try_fold(0, |scope, part| self.enter(scope, part))
    }

    /// Returns the child of `scope` with this name, which is added if it is missing.
    fn enter(&mut self, scope: usize, name: &str) -> Result<usize, Invalid> {
        if let Some(&index) = self.0[scope].children.get(name) {
            return Ok(index);
        }
        let full_name = format!("{}.{name}", self.0[scope].full_name);
        if full_name.len() > NAME_BYTES_MAX {
            return Err(Invalid::new(format!(
                "the full name of '{name}' has more than {NAME_BYTES_MAX} bytes"
            )));
        }
        let index = self.0.len();
        self.0[scope].children.insert(name.to_owned(), index);
        self.0.push(Symbol {
            full_name: full_name.into(),
            parent: Some(scope),
            ..Symbol::default()
        });
        Ok(index)
    }

    /// Looks up a name. Searches from the innermost scope outwards, or only the root if `name` starts with a dot.
    fn find(&self, scope: usize, name: &str, is_wanted: fn(Kind) -> bool) -> Option<&Symbol> {
        let (scope, name) = name.strip_prefix('.').map_or((scope, name), |n| (0, n));
        std::iter::successors(Some(scope), |&scope| self.0[scope].parent).find_map(|scope| {
            let child = |scope: usize, part| self.0[scope].children.get(part).copied();
            let symbol = &self.0[name.split('.').try_fold(scope, child)?];
            symbol.kind.is_some_and(is_wanted).then_some(symbol)
        })
    }
}

struct Linker<'a> {
    symbols: &'a mut Symbols,
    /// The likely cause of an unknown type, which is appended to that error message.
    hint: &'a str,
    builtins_used: BTreeSet<&'static str>,
}

impl Linker<'_> {
    fn link(symbols: &mut Symbols, file: &mut File, hint: &str) -> Result<(), Invalid> {
        let scope = symbols.package(file)?;
        let mut linker = Linker {
            symbols,
            hint,
            builtins_used: BTreeSet::new(),
        };
        linker.options(scope, &mut file.options);
        linker.check_names(scope, type_names(&file.types))?;
        linker.types(scope, &mut file.types)?;
        for service in &mut file.services {
            linker.options(scope, &mut service.options);
            for method in &mut service.methods {
                linker.options(scope, &mut method.options);
                linker.type_name(scope, &mut method.input, &method.name)?;
                linker.type_name(scope, &mut method.output, &method.name)?;
            }
        }
        file.builtins_used = linker.builtins_used;
        Ok(())
    }

    fn types(&mut self, scope: usize, types: &mut Types) -> Result<(), Invalid> {
        for message in &mut types.messages {
            self.message(scope, message)?;
        }
        for enumeration in &mut types.enums {
            let names = enumeration.values.iter().map(|value| &value.name);
            self.check_names(scope, names)?;
            self.options(scope, &mut enumeration.options);
            for value in &mut enumeration.values {
                self.options(scope, &mut value.options);
            }
        }
        for extend in &mut types.extends {
            self.type_name(scope, &mut extend.extendee, "extend")?;
            self.fields(scope, &mut extend.fields)?;
        }
        Ok(())
    }

    fn message(&mut self, scope: usize, message: &mut Message) -> Result<(), Invalid> {
        let scope = self.symbols.enter(scope, &message.name)?;
        message.full_name = self.symbols.0[scope].full_name.to_string();
        self.check_names(scope, type_names(&message.types))?;
        self.check_names(scope, message.all_fields().map(|(field, _)| &field.name))?;
        self.check_names(scope, message.oneofs.iter().map(|oneof| &oneof.name))?;
        let mut numbers = BTreeMap::new();
        for (Field { name, number, .. }, _) in message.all_fields() {
            if let Some(first) = numbers.insert(number, name) {
                return Err(Invalid::new(format!(
                    "the fields '{first}' and '{name}' of '{}' both have the number {number}",
                    &message.full_name[1..]
                )));
            }
        }
        self.options(scope, &mut message.options);
        self.fields(scope, &mut message.fields)?;
        for oneof in &mut message.oneofs {
            self.options(scope, &mut oneof.options);
            self.fields(scope, &mut oneof.fields)?;
        }
        self.types(scope, &mut message.types)
    }

    fn fields(&mut self, scope: usize, fields: &mut [Field]) -> Result<(), Invalid> {
        for field in fields {
            self.options(scope, &mut field.options);
            self.field_type(scope, &mut field.ty, &field.name)?;
        }
        Ok(())
    }

    fn field_type(&mut self, scope: usize, ty: &mut Type, user: &str) -> Result<(), Invalid> {
        match ty {
            Type::Scalar(_) => Ok(()),
            Type::Named(name) => self.type_name(scope, name, user),
            Type::Map(_, value) => self.field_type(scope, value, user),
            Type::Group(body) => self.message(scope, body),
        }
    }

    fn type_name(&mut self, scope: usize, name: &mut TypeName, user: &str) -> Result<(), Invalid> {
        let is_type = |kind| matches!(kind, Kind::Message | Kind::Enum);
        let Some(symbol) = self.symbols.find(scope, &name.written, is_type) else {
            return Err(Invalid::new(format!(
                "the type '{}' of '{}' is not defined{}",
                name.written,
                self.qualified(scope, user),
                self.hint
            )));
        };
        name.full = symbol.full_name.clone();
        name.is_enum = symbol.kind == Some(Kind::Enum);
        self.builtins_used.extend(symbol.builtin);
        Ok(())
    }

    fn options(&self, scope: usize, settings: &mut [Setting]) {
        let is_extension = |kind| matches!(kind, Kind::Extension { .. });
        for setting in settings.iter_mut().filter(|setting| setting.is_custom) {
            let symbol = self.symbols.find(scope, &setting.name, is_extension);
            setting.extension = symbol.map(|symbol| Extension {
                full_name: symbol.full_name.clone(),
                is_repeated: symbol.kind == Some(Kind::Extension { is_repeated: true }),
            });
        }
    }

    fn check_names<'n>(
        &self,
        scope: usize,
        mut names: impl Iterator<Item = &'n String>,
    ) -> Result<(), Invalid> {
        let mut seen = BTreeSet::new();
        match names.find(|name| !seen.insert(*name)) {
            Some(name) => Err(Invalid::new(format!(
                "'{}' is defined twice",
                self.qualified(scope, name)
            ))),
            None => Ok(()),
        }
    }

    fn qualified(&self, scope: usize, name: &str) -> String {
        format!("{}.{name}", self.symbols.0[scope].full_name).split_off(1)
    }
}

fn type_names(types: &Types) -> impl Iterator<Item = &String> {
    let messages = types.messages.iter().map(|message| &message.name);
    messages.chain(types.enums.iter().map(|enumeration| &enumeration.name))
}
