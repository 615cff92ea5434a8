//! Turns a decoded value into the values of its columns. A part that does not fit is null, and the others stay.

use chronik_iceberg::data_file::Value;
use chronik_schema::json::Json;

use super::binding::{Binding, Items, NUMBER, Record, WHOLE};
use super::scalar::{self, text};

/// The values of a record that is decoded.
const TREE_VALUES_MAX: usize = 500_000;
/// The values that a row may hold in memory, null ones included. A few bytes can encode thousands of them.
const ROW_VALUES_MAX: usize = 1_000_000;
/// A value takes the memory of this many null entries of a column.
const ENTRIES_PER_VALUE: usize = 8;

/// Refuses a value whose tree alone would be too large, before it is built. Also returns what the tree lacks.
pub(super) fn parse(json: &str) -> Result<(Json, Option<String>), String> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let begins_value = |byte: &u8| {
        is_quoted ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        !is_quoted && b",[{".contains(byte)
    };
    match json.len() > TREE_VALUES_MAX
        && json.bytes().filter(begins_value).count() > TREE_VALUES_MAX
    {
        true => Err(format!("it has more than {TREE_VALUES_MAX} values")),
        false => Json::parse_with_loss(json).map_err(|cause| cause.to_string()),
    }
}

/// What a row's columns lack of its value: the first part of each kind.
#[derive(Default)]
pub(super) struct Losses {
    /// It does not fit its column, or has none.
    pub(super) misfit: Option<String>,
    /// The schema does not declare it.
    pub(super) undeclared: Option<String>,
    /// Its column has the nearest value.
    pub(super) inexact: Option<String>,
}

/// The values by the positions of the table's columns. `is_text` says that the record has its numbers as digits.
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
    /// The fields around the current value.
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

    /// The result ends with the last field that is not null.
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
