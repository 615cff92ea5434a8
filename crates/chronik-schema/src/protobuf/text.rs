//! Reads the text of a `.proto` file.
//!
//! `protox-parse` checks the grammar, limits the nesting of messages as `protoc` does, and returns a descriptor with
//! source positions. The parts that the canonical text must keep as written (options, strings, labels, `reserved`
//! statements) are then read from the source at those positions.

use std::collections::BTreeMap;

use prost_types::field_descriptor_proto::Type as WireType;
use prost_types::source_code_info::Location;
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    ServiceDescriptorProto,
};

use super::link::NAME_BYTES_MAX;
use super::model::{
    Enum, EnumValue, Extend, FIELD_NUMBER_MAX, Field, File, ImportKind, Message, Method, Oneof,
    Reserved, Service, Setting, Syntax, Type, TypeName, Types,
};
use super::option_text;
use super::tokens::{Token, Tokens};
use crate::Invalid;

const NO_EDITIONS: &str = "Protobuf editions are not supported as text: send the FileDescriptorProto in base64, or \
                           use proto2 or proto3";

pub(super) fn parse(source: &str) -> Result<File, Invalid> {
    // Treat a carriage return (CR) as a line end only if most lines end with a bare CR. Otherwise a stray CR inside a
    // `//` comment does not end the comment, as in `protoc`.
    if source.matches('\r').count() > 2 * source.matches('\n').count() {
        return parse(&source.replace("\r\n", "\n").replace('\r', "\n"));
    }
    let masked = mask(source)?;
    let file = protox_parse::parse("", &masked).map_err(|error| {
        let offset = error.span().map_or(source.len(), |span| span.start);
        Tokens::new(source, offset).error(&error.to_string())
    })?;
    let line_ends = masked.match_indices('\n').map(|(offset, _)| offset + 1);
    let info = file.source_code_info.as_ref();
    let mut locations: Vec<_> = info.iter().flat_map(|info| &info.location).collect();
    locations.sort_by(|a, b| (&a.path, &a.span).cmp(&(&b.path, &b.span)));
    let reader = Reader {
        source,
        line_starts: std::iter::once(0).chain(line_ends).collect(),
        locations,
    };
    reader.file(&file)
}

/// Returns a masked copy of the source for `protox-parse`, with every token at its original offset.
///
/// The masking works around these problems of `protox-parse`:
/// - Its lexer recurses on non-ASCII text and rejects `/*` in a comment, so comments and the contents of strings are
///   blanked.
/// - Its parser copies the name of an extended message for each extension field, so the length of names is limited.
/// - Its parser copies the options of an `extensions` statement for each range, so those options are dropped.
/// - Its parser rejects names after the numbers of a `reserved` statement. Karapace writes such names, so they are
///   blanked.
fn mask(source: &str) -> Result<String, Invalid> {
    let blank = |byte| if byte == b'\n' { b'\n' } else { b' ' };
    let mut masked: Vec<u8> = source.bytes().map(blank).collect();
    let mut tokens = Tokens::new(source, 0);
    let first = tokens.peek()?;
    if first == Token::Word("edition") {
        return Err(Invalid::new(NO_EDITIONS));
    }
    let mut is_in_syntax = first == Token::Word("syntax");
    let mut is_in_ranges = false;
    let mut is_in_reserved_numbers = false;
    let mut previous_at = 0;
    let mut previous = Token::End;
    let mut name_bytes = 0;
    loop {
        if is_in_ranges && tokens.peek()? == Token::Symbol('[') {
            option_text::list(&mut tokens)?;
            tokens.expect(']')?;
        }
        let (token, span) = tokens.next_with_span()?;
        masked[span.clone()].copy_from_slice(&source.as_bytes()[span.clone()]);
        match token {
            Token::End => return Ok(String::from_utf8_lossy(&masked).into_owned()),
            Token::String(text) if is_in_syntax && text.is_ascii() && text.len() < 64 => {}
            Token::String(_) if is_in_reserved_numbers && previous == Token::Symbol(',') => {
                masked[previous_at] = b' ';
                masked[span.clone()].fill(b' ');
            }
            Token::String(_) => masked[span.start + 1..span.end - 1].fill(b'x'),
            Token::Symbol(symbol) => {
                is_in_syntax &= symbol != ';';
                is_in_ranges &= symbol == ',';
                is_in_reserved_numbers &= symbol == ',';
            }
            Token::Word(word) => {
                let is_after_dot = matches!(previous, Token::Word(last) if last.ends_with('.'));
                let continues = is_after_dot || word.starts_with('.');
                name_bytes = word.len() + if continues { name_bytes } else { 0 };
                let is_number = word.starts_with(|first: char| first.is_ascii_digit());
                is_in_ranges |= is_number && previous == Token::Word("extensions");
                is_in_reserved_numbers |= is_number && previous == Token::Word("reserved");
            }
        }
        // Allow extra bytes for a label. In `repeated .a.B`, the type name starts with a dot, so the code above counts
        // the label as part of the name.
        if name_bytes > NAME_BYTES_MAX + "repeated".len() {
            return Err(tokens.error(&format!("a name has more than {NAME_BYTES_MAX} bytes")));
        }
        previous = token;
        previous_at = span.start;
    }
}

/// Builds a `File` from the descriptor and the source. A path is the list of field numbers and indexes that leads to an
/// element of the descriptor, as `descriptor.proto` defines it for `SourceCodeInfo`.
struct Reader<'a> {
    source: &'a str,
    line_starts: Vec<usize>,
    /// Sorted by path, then by position.
    locations: Vec<&'a Location>,
}

/// The messages of one scope by name, with their indexes. When a map or group field is read, the message generated for
/// it is removed, so that only explicitly declared messages remain.
struct Nested<'a> {
    path: Vec<i32>,
    by_name: BTreeMap<&'a str, (i32, &'a DescriptorProto)>,
}

impl<'a> Nested<'a> {
    fn new(path: Vec<i32>, messages: &'a [DescriptorProto]) -> Result<Self, Invalid> {
        let mut by_name = BTreeMap::new();
        for (index, message) in (0..).zip(messages) {
            let name = message.name();
            if by_name.insert(name, (index, message)).is_some() {
                return Err(Invalid::new(format!("'{name}' is defined twice")));
            }
        }
        Ok(Self { path, by_name })
    }
}

impl<'a> Reader<'a> {
    fn file(&self, file: &FileDescriptorProto) -> Result<File, Invalid> {
        let nested = Nested::new(vec![4], &file.message_type)?;
        let syntax = match file.syntax() {
            "proto3" => Syntax::Proto3,
            _ => Syntax::Proto2,
        };
        Ok(File {
            syntax: self.at(&[12]).next().map(|_| syntax),
            package: file.package.clone(),
            imports: each(&[3], &file.dependency, |path, _| self.import(path))?,
            options: self.options(&[8])?,
            types: Types {
                enums: each(&[5], &file.enum_type, |p, e| self.enumeration(p, e))?,
                ..self.messages_and_extends(nested, &[7], &file.extension)?
            },
            services: each(&[6], &file.service, |p, s| self.service(p, s))?,
            builtins_used: Default::default(),
        })
    }

    fn import(&self, path: &[i32]) -> Result<(ImportKind, String), Invalid> {
        let mut tokens = self.first_at(path);
        tokens.word()?;
        let kind = match tokens.peek()? {
            Token::Word("public") => ImportKind::Public,
            Token::Word("weak") => ImportKind::Weak,
            _ => ImportKind::Plain,
        };
        if kind != ImportKind::Plain {
            tokens.word()?;
        }
        Ok((kind, utf8_string(&mut tokens)?))
    }

    fn messages_and_extends(
        &self,
        mut nested: Nested,
        path: &[i32],
        extensions: &[FieldDescriptorProto],
    ) -> Result<Types, Invalid> {
        let mut types = Types::default();
        let mut block = None;
        for (index, extension) in (0..).zip(extensions) {
            let path = &child(path, &[index]);
            let field = self.field(path, extension, &mut nested)?;
            // Detect where a new `extend` block starts. All fields of one block have the same source position for their
            // extendee (the extended message).
            let previous = std::mem::replace(&mut block, self.at(&child(path, &[2])).next());
            match types.extends.last_mut() {
                Some(extend) if previous == block => extend.fields.push(field),
                _ => types.extends.push(Extend {
                    extendee: TypeName::new(extension.extendee()),
                    fields: vec![field],
                }),
            }
        }
        let mut messages: Vec<_> = nested.by_name.into_values().collect();
        messages.sort_by_key(|(index, _)| *index);
        for (index, message) in messages {
            let path = child(&nested.path, &[index]);
            types.messages.push(self.message(&path, message)?);
        }
        Ok(types)
    }

    fn message(&self, path: &[i32], message: &DescriptorProto) -> Result<Message, Invalid> {
        let at = |tag| child(path, &[tag]);
        let mut nested = Nested::new(at(3), &message.nested_type)?;
        let mut oneofs = each(&at(8), &message.oneof_decl, |path, oneof| {
            Ok(Oneof {
                name: oneof.name().to_owned(),
                options: self.options(&child(path, &[2]))?,
                fields: Vec::new(),
            })
        })?;
        let mut fields = Vec::new();
        for (index, field) in (0..).zip(&message.field) {
            let oneof = field.oneof_index.filter(|_| !field.proto3_optional());
            let oneof = oneof.and_then(|index| oneofs.get_mut(usize::try_from(index).ok()?));
            let fields = oneof.map_or(&mut fields, |oneof| &mut oneof.fields);
            fields.push(self.field(&child(path, &[2, index]), field, &mut nested)?);
        }
        oneofs.retain(|oneof| !oneof.fields.is_empty());
        Ok(Message {
            name: message.name().to_owned(),
            full_name: String::new(),
            reserved: self.reserved(&[at(9), at(10)], FIELD_NUMBER_MAX)?,
            options: self.options(&at(7))?,
            fields,
            oneofs,
            extension_ranges: self.reserved(&[at(5)], FIELD_NUMBER_MAX)?,
            types: Types {
                enums: each(&at(4), &message.enum_type, |p, e| self.enumeration(p, e))?,
                ..self.messages_and_extends(nested, &at(6), &message.extension)?
            },
        })
    }

    fn field(
        &self,
        path: &[i32],
        field: &FieldDescriptorProto,
        nested: &mut Nested,
    ) -> Result<Field, Invalid> {
        // Before linking, only maps and groups have both a type and a type name.
        let body = field.r#type.and(field.type_name.as_deref());
        let ty = match body.and_then(|name| nested.by_name.remove(name)) {
            None => plain_type(field),
            Some((index, body)) => match body.field.as_slice() {
                [key, value] if field.r#type() == WireType::Message => {
                    Type::Map(plain_type(key).into(), plain_type(value).into())
                }
                _ => Type::Group(self.message(&child(&nested.path, &[index]), body)?.into()),
            },
        };
        let mut tokens = self.first_at(&child(path, &[3]));
        let number = number(&mut tokens)?;
        if number > FIELD_NUMBER_MAX {
            return Err(tokens.error("the field number is too large"));
        }
        Ok(Field {
            label: self.at(&child(path, &[4])).next().map(|_| field.label()),
            ty,
            name: field.name().to_owned(),
            number,
            options: option_text::list(&mut tokens)?,
        })
    }

    fn enumeration(&self, path: &[i32], proto: &EnumDescriptorProto) -> Result<Enum, Invalid> {
        let at = |tag| child(path, &[tag]);
        Ok(Enum {
            name: proto.name().to_owned(),
            reserved: self.reserved(&[at(4), at(5)], i32::MAX)?,
            options: self.options(&at(3))?,
            values: each(&at(2), &proto.value, |path, value| {
                let mut tokens = self.first_at(&child(path, &[2]));
                Ok(EnumValue {
                    name: value.name().to_owned(),
                    number: number(&mut tokens)?,
                    options: option_text::list(&mut tokens)?,
                })
            })?,
        })
    }

    fn service(&self, path: &[i32], service: &ServiceDescriptorProto) -> Result<Service, Invalid> {
        Ok(Service {
            name: service.name().to_owned(),
            options: self.options(&child(path, &[3]))?,
            methods: each(&child(path, &[2]), &service.method, |path, method| {
                Ok(Method {
                    name: method.name().to_owned(),
                    input: TypeName::new(method.input_type()),
                    output: TypeName::new(method.output_type()),
                    is_input_stream: method.client_streaming(),
                    is_output_stream: method.server_streaming(),
                    options: self.options(&child(path, &[4]))?,
                })
            })?,
        })
    }

    fn options(&self, path: &[i32]) -> Result<Vec<Setting>, Invalid> {
        let statement = |offset| {
            let mut tokens = Tokens::new(self.source, offset);
            tokens.word()?;
            option_text::setting(&mut tokens)
        };
        self.at(path).map(statement).collect()
    }

    fn reserved(&self, paths: &[Vec<i32>], max: i32) -> Result<Vec<Vec<Reserved>>, Invalid> {
        let mut offsets: Vec<_> = paths.iter().flat_map(|path| self.at(path)).collect();
        offsets.sort_unstable();
        let statement = |offset| reserved_statement(Tokens::new(self.source, offset), max);
        let mut statements = Vec::new();
        for items in offsets.into_iter().map(statement) {
            let (names, ranges) = items?
                .into_iter()
                .partition(|item| matches!(item, Reserved::Name(_)));
            statements.extend(
                [ranges, names]
                    .into_iter()
                    .filter(|statement: &Vec<_>| !statement.is_empty()),
            );
        }
        Ok(statements)
    }

    fn first_at(&self, path: &[i32]) -> Tokens<'a> {
        let offset = self.at(path).next();
        Tokens::new(self.source, offset.unwrap_or(self.source.len()))
    }

    /// The offsets at which the elements with this path start.
    fn at(&self, path: &[i32]) -> impl Iterator<Item = usize> {
        let first = self.locations.partition_point(|l| l.path.as_slice() < path);
        let locations = self.locations[first..].iter();
        let locations = locations.take_while(move |location| location.path == path);
        locations.filter_map(|location| {
            let part = |index: usize| usize::try_from(*location.span.get(index)?).ok();
            Some(self.line_starts.get(part(0)?)? + part(1)?)
        })
    }
}

fn child(path: &[i32], steps: &[i32]) -> Vec<i32> {
    [path, steps].concat()
}

fn each<P, T>(
    path: &[i32],
    protos: &[P],
    read: impl Fn(&[i32], &P) -> Result<T, Invalid>,
) -> Result<Vec<T>, Invalid> {
    let read = |(index, proto)| read(&child(path, &[index]), proto);
    (0..).zip(protos).map(read).collect()
}

fn plain_type(field: &FieldDescriptorProto) -> Type {
    match &field.type_name {
        Some(name) => Type::Named(TypeName::new(name)),
        None => Type::Scalar(field.r#type()),
    }
}

fn reserved_statement(mut tokens: Tokens, max: i32) -> Result<Vec<Reserved>, Invalid> {
    tokens.word()?;
    let mut items = Vec::new();
    while items.is_empty() || tokens.take(',')? {
        if let Token::String(_) = tokens.peek()? {
            items.push(Reserved::Name(utf8_string(&mut tokens)?));
            continue;
        }
        let start = number(&mut tokens)?;
        let mut end = start;
        if tokens.peek()? == Token::Word("to") {
            tokens.word()?;
            end = match tokens.peek()? {
                Token::Word("max") => tokens.word().map(|_| max)?,
                _ => number(&mut tokens)?,
            };
        }
        if start > end || end > max {
            return Err(tokens.error(&format!("{start} to {end} is not a valid range")));
        }
        items.push(Reserved::Range(start, end));
    }
    Ok(items)
}

/// Reads an integer. `010` is ten, as in Confluent's registry, although `protoc` reads it as octal.
fn number(tokens: &mut Tokens) -> Result<i32, Invalid> {
    let sign = if tokens.take('-')? { -1 } else { 1 };
    let word = tokens.word()?.to_ascii_lowercase();
    let magnitude = match word.strip_prefix("0x") {
        Some(digits) => i64::from_str_radix(digits, 16),
        None => word.parse(),
    };
    let number = magnitude.ok().and_then(|n| i32::try_from(sign * n).ok());
    number.ok_or_else(|| tokens.error("the number is out of range"))
}

fn utf8_string(tokens: &mut Tokens) -> Result<String, Invalid> {
    String::from_utf8(tokens.string()?).map_err(|_| tokens.error("the string is not valid UTF-8"))
}
