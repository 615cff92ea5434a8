//! Converts a decoded value to the values of its columns. A part that does not fit its column becomes null, and the
//! other parts are kept.

use chronik_iceberg::data_file::Value;
use chronik_schema::json::Json;

use super::binding::{Binding, Items, NUMBER, Record, WHOLE};
use super::scalar::{self, text};

/// The maximum number of JSON values in a record that is decoded.
const TREE_VALUES_MAX: usize = 500_000;
/// The maximum number of values that a row may hold in memory, including nulls. A few bytes can encode thousands of
/// values.
const ROW_VALUES_MAX: usize = 1_000_000;
/// The number of null entries in a column that take as much memory as one value. Used to count nulls against
/// [`ROW_VALUES_MAX`].
const ENTRIES_PER_VALUE: usize = 8;

/// Parses JSON, and also returns a description of any data that parsing lost. A value whose tree would be too large is
/// rejected before the tree is built.
pub(super) fn parse(json: &str) -> Result<(Json, Option<String>), String> {
    let mut is_quoted = false;
    let mut is_escaped = false;
    let begins_value = |byte: &u8| {
        is_quoted ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        !is_quoted && b",[{".contains(byte)
    };
    if json.len() > TREE_VALUES_MAX && json.bytes().filter(begins_value).count() > TREE_VALUES_MAX {
        Err(format!("it has more than {TREE_VALUES_MAX} values"))
    } else {
        Json::parse_with_loss(json).map_err(|cause| cause.to_string())
    }
}

/// The parts of a value that a row's columns lack. Only the first part of each kind is recorded.
#[derive(Default)]
pub(super) struct Losses {
    /// A part that does not fit its column, or has no column.
    pub(super) misfit: Option<String>,
    /// A field that the schema does not declare.
    pub(super) undeclared: Option<String>,
    /// A part for which the column holds only the nearest value.
    pub(super) inexact: Option<String>,
}

/// Returns the values indexed by column position, and the losses. `is_text` means that the record encodes its numbers
/// as decimal text.
pub(super) fn row(binding: &Binding, json: Json, is_text: bool) -> (Vec<Value<'static>>, Losses) {
    let mut conversion = Conversion {
        path: Vec::new(),
        losses: Losses::default(),
        values_left: ROW_VALUES_MAX,
        is_text,
    };
    if json == Json::Null {
        conversion.lose(|losses| &mut losses.inexact, format_args!("is null"));
    }
    match conversion.value(binding, json) {
        Value::Struct(values) => (values, conversion.losses),
        _ => (Vec::new(), conversion.losses),
    }
}

struct Conversion<'a> {
    /// The names of the fields that enclose the current value.
    path: Vec<&'a str>,
    losses: Losses,
    values_left: usize,
    is_text: bool,
}

impl<'a> Conversion<'a> {
    fn value(&mut self, binding: &'a Binding, json: Json) -> Value<'static> {
        let count = match (binding, &json) {
            (_, Json::Null) => return Value::Null,
            (Binding::List(of), Json::Array(items)) => {
                items.len() * (1 + of.leaves / ENTRIES_PER_VALUE)
            }
            (Binding::Map(of), Json::Object(members)) => {
                members.len() * (2 + of.leaves / ENTRIES_PER_VALUE)
            }
            _ => 0,
        };
        if !self.reserve(count) {
            return Value::Null;
        }
        match (binding, json) {
            (Binding::Branch(name, binding), Json::Object(mut members))
                if members.len() == 1 && members.contains_key(name) =>
            {
                let wrapped = members.pop().map_or(Json::Null, |(_, json)| json);
                self.value(binding, wrapped)
            }
            (Binding::Branch(_, binding), json) => self.value(binding, json),
            (Binding::Whole(record), json) => {
                self.record(record, [(WHOLE.to_owned(), json)].into_iter())
            }
            (Binding::Record(record), Json::Object(members)) => {
                self.record(record, members.into_iter())
            }
            (Binding::DecimalParts(record), Json::Object(mut members)) => {
                let number = scalar::variable_decimal(&Json::Object(members.clone()));
                members.extend(number.map(|number| (NUMBER.to_owned(), Json::String(number))));
                self.record(record, members.into_iter())
            }
            (Binding::List(Items { binding, .. }), Json::Array(items)) => {
                let items = items.into_iter().map(|item| self.value(binding, item));
                Value::List(items.collect())
            }
            (Binding::Map(Items { binding, .. }), Json::Object(members)) => {
                let entry = |(key, json)| [text(key), self.value(binding, json)];
                Value::Map(members.into_iter().map(entry).collect())
            }
            (Binding::Leaf(of), json) => match scalar::convert(of, json, self.is_text) {
                Some((value, None)) => value,
                Some((value, Some(change))) => {
                    self.lose(|losses| &mut losses.inexact, format_args!("{change}"));
                    value
                }
                None => self.misfit(format_args!("is not {}", scalar::describe(of))),
            },
            (Binding::List(_), _) => self.misfit(format_args!("is not an array")),
            (Binding::Record(_) | Binding::DecimalParts(_) | Binding::Map(_), _) => {
                self.misfit(format_args!("is not an object"))
            }
        }
    }

    /// Converts an object to a struct. Trailing null fields are omitted.
    fn record(
        &mut self,
        record: &'a Record,
        members: impl ExactSizeIterator<Item = (String, Json)>,
    ) -> Value<'static> {
        let mut values = Vec::with_capacity(members.len());
        for (name, json) in members {
            match record.fields.get_key_value(&name) {
                None => self.lose(
                    |losses| &mut losses.undeclared,
                    format_args!("has the field {name:.100}, which its schema does not declare"),
                ),
                Some(_) if json == Json::Null => {}
                Some((name, Some((position, binding)))) => {
                    let width = values.len().max(position + 1);
                    if !self.reserve(width - values.len()) {
                        return Value::Null;
                    }
                    values.resize(width, Value::Null);
                    self.path.push(name);
                    values[*position] = self.value(binding, json);
                    self.path.pop();
                }
                Some((_, None)) => drop(self.misfit(format_args!(
                    "has the field {name:.100}, for which the table has no more columns"
                ))),
            }
        }
        Value::Struct(values)
    }

    fn reserve(&mut self, values: usize) -> bool {
        let Some(left) = self.values_left.checked_sub(values) else {
            self.misfit(format_args!(
                "takes the record beyond {ROW_VALUES_MAX} values"
            ));
            return false;
        };
        self.values_left = left;
        true
    }

    fn misfit(&mut self, problem: std::fmt::Arguments<'_>) -> Value<'static> {
        self.lose(|losses| &mut losses.misfit, problem);
        Value::Null
    }

    fn lose(
        &mut self,
        kind: fn(&mut Losses) -> &mut Option<String>,
        problem: std::fmt::Arguments<'_>,
    ) {
        kind(&mut self.losses).get_or_insert_with(|| match &self.path[..] {
            [] => format!("it {problem}"),
            path => format!("{:.300} {problem}", path.join(".")),
        });
    }
}
