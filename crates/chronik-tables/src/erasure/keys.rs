//! Matches stored keys against the keys of an erasure request.
//!
//! Another version of a key's schema can add, remove, reorder or rename fields. Only the operator knows whether
//! `{"id":1,"shop":"eu"}` is the same customer as `{"id":1}`, so such a key is reported as [`Match::OtherVersion`].

use std::collections::BTreeMap;

use chronik_protocol::generated::EraseTableRowsRequest as Request;
use chronik_schema::Envelope;
use chronik_schema::json::Json;

/// Limits the number of cached indexes, because keys without a schema can have any number of shapes.
const SHAPES_MAX: usize = 32;

/// A key's values by their paths.
type Fields = BTreeMap<String, String>;
/// An index of the requested keys. The outer map is keyed by the field paths that a requested key shares with a stored
/// key. The inner map leads from each of the requested key's [`signatures`] to its position in the request.
type Index = BTreeMap<Vec<String>, BTreeMap<Vec<String>, usize>>;

/// How a stored key matches a requested key. Each variant holds the position of the key in the request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Match {
    Same(usize),
    OtherVersion(usize),
}

/// The forms in which a table can store the requested keys, each with the key's position in the request.
pub(crate) struct Keys {
    forms: BTreeMap<Vec<u8>, usize>,
    payloads: BTreeMap<Vec<u8>, usize>,
    records: Vec<(Fields, usize)>,
    without_nulls: BTreeMap<Fields, usize>,
}

impl Keys {
    pub(super) fn of(request: &Request) -> Self {
        let keys = request.keys.iter().map(|erased| &erased.key).enumerate();
        let mut forms = BTreeMap::new();
        // A key with a schema is stored as compact JSON.
        for (index, text) in keys
            .clone()
            .filter_map(|(index, key)| Some((index, str::from_utf8(key).ok()?)))
        {
            let json = Json::parse(text)
                .ok()
                .filter(|json| matches!(json, Json::Object(_) | Json::Array(_)));
            forms.extend(
                json.into_iter()
                    .chain([Json::String(text.to_owned())])
                    .map(|json| (json.to_string().into_bytes(), index)),
            );
        }
        forms.extend(keys.clone().map(|(index, key)| (key.to_vec(), index)));
        let records = Vec::from_iter(
            keys.clone()
                .filter_map(|(index, key)| Some((fields(key)?, index))),
        );
        Self {
            forms,
            payloads: keys
                .filter_map(|(index, key)| Some((without_schema_id(key)?.to_vec(), index)))
                .collect(),
            without_nulls: records
                .iter()
                .map(|(fields, index)| (without_nulls(fields), *index))
                .collect(),
            records,
        }
    }

    pub(crate) const fn matcher(&self) -> Matcher<'_> {
        Matcher {
            keys: self,
            indexes: BTreeMap::new(),
        }
    }

    /// Builds the index for the stored keys that have the same paths as `stored`.
    fn index_for(&self, stored: &Fields) -> Index {
        let mut index = Index::new();
        for (given, position) in &self.records {
            // A plain key (one that is not a JSON object) can match only an object with a single field.
            let plain = [given, stored]
                .iter()
                .filter(|fields| fields.contains_key(""))
                .count();
            if plain == 2 || (plain == 1 && given.len() != stored.len()) {
                continue;
            }
            let shared = Vec::from_iter(
                given
                    .keys()
                    .filter(|path| stored.contains_key(*path))
                    .cloned(),
            );
            let (common, with_renamed) = signatures(given, &shared);
            // If each key has a field that the other lacks, the field may have been renamed. Its value must then match
            // too, because the shared fields alone may match the keys of many customers.
            let is_renamed = shared.len() < given.len().min(stored.len());
            let found = if is_renamed {
                with_renamed
            } else {
                vec![common]
            };
            index
                .entry(shared)
                .or_default()
                .extend(found.into_iter().map(|values| (values, *position)));
        }
        index
    }

    /// Returns the position of the requested key that equals `stored`, a value of `kafka_key` or `kafka_key_bytes`.
    fn find(&self, stored: &[u8]) -> Option<usize> {
        let in_envelope = || {
            let text = str::from_utf8(Envelope::may_be(stored).then_some(stored)?).ok()?;
            self.forms.get(
                Envelope::of(Json::parse(text).ok()?)?
                    .payload
                    .to_string()
                    .as_bytes(),
            )
        };
        self.forms.get(stored).or_else(in_envelope).copied()
    }
}

/// Matches the stored keys of one file against the requested keys.
pub(crate) struct Matcher<'a> {
    keys: &'a Keys,
    /// The cached indexes, by the paths of a stored key.
    indexes: BTreeMap<Vec<String>, Index>,
}

impl Matcher<'_> {
    pub(crate) fn find(&mut self, stored: &[u8]) -> Option<Match> {
        let keys = self.keys;
        if let Some(index) = keys.find(stored) {
            return Some(Match::Same(index));
        }
        if let Some(payload) = without_schema_id(stored) {
            return keys.payloads.get(payload).copied().map(Match::OtherVersion);
        }
        keys.records.first()?;
        let fields = fields(stored)?;
        if let Some(index) = keys.without_nulls.get(&without_nulls(&fields)) {
            return Some(Match::Same(*index));
        }
        if self.indexes.len() > SHAPES_MAX {
            self.indexes.clear();
        }
        let index = self
            .indexes
            .entry(fields.keys().cloned().collect())
            .or_insert_with(|| keys.index_for(&fields));
        index
            .iter()
            .find_map(|(paths, keys)| {
                let (common, with_renamed) = signatures(&fields, paths);
                with_renamed
                    .iter()
                    .chain([&common])
                    .find_map(|values| keys.get(values))
            })
            .copied()
            .map(Match::OtherVersion)
    }
}

/// Strips the magic byte and the schema id from a key. A key of eight bytes is excluded, because it is more likely a
/// number.
fn without_schema_id(key: &[u8]) -> Option<&[u8]> {
    let (id, payload) = key.strip_prefix(&[0])?.split_at_checked(4)?;
    (id != [0; 4] && !payload.is_empty() && key.len() != 8).then_some(payload)
}

/// Flattens a key into its fields. A text that is not a JSON object becomes a single field with the empty path.
fn fields(key: &[u8]) -> Option<Fields> {
    fn add(fields: &mut Fields, path: String, value: &Json) {
        match value {
            Json::Object(inner) if !inner.is_empty() => inner
                .iter()
                .for_each(|(name, value)| add(fields, format!("{path}{name:?}"), value)),
            _ => drop(fields.insert(path, value.to_string())),
        }
    }
    let text = str::from_utf8(key).ok()?;
    if !text.trim_start().starts_with('{') {
        return Some([(String::new(), text.to_owned())].into());
    }
    let json = Json::parse(text).ok()?;
    let envelope = Envelope::may_be(key)
        .then(|| Envelope::of(json.clone()))
        .flatten();
    let mut fields = Fields::new();
    add(
        &mut fields,
        String::new(),
        &envelope.map_or(json, |envelope| envelope.payload),
    );
    Some(fields)
}

fn without_nulls(fields: &Fields) -> Fields {
    fields
        .clone()
        .into_iter()
        .filter(|(path, value)| value != "null" || path.is_empty())
        .collect()
}

/// Returns the value lists by which keys are compared. The first result holds the values at the `shared` paths. The
/// second has one list for each other non-null field, which may have been renamed: the shared values followed by that
/// field's value. The types of the values are ignored.
fn signatures(fields: &Fields, shared: &[String]) -> (Vec<String>, Vec<Vec<String>>) {
    let untyped = |value: &String| {
        value
            .strip_suffix(".0")
            .unwrap_or(value)
            .trim_matches('"')
            .to_owned()
    };
    let common = Vec::from_iter(shared.iter().map(|path| untyped(&fields[path])));
    let others = fields
        .iter()
        .filter(|(path, value)| shared.binary_search(path).is_err() && *value != "null");
    let with_renamed = others
        .map(|(_, value)| [&common[..], &[untyped(value)]].concat())
        .collect();
    (common, with_renamed)
}

#[cfg(test)]
mod tests {
    use chronik_protocol::generated::erase_table_rows_request::ErasedKey;

    use super::*;

    #[test]
    fn a_key_of_another_schema_version_is_found() {
        let same = Some(Match::Same(0));
        let other = Some(Match::OtherVersion(0));
        for (given, stored, expected) in [
            (r#"{"id":1,"shop":2}"#, r#"{"shop":2,"id":1}"#, same),
            (r#"{"id":1}"#, r#"{"id":1,"shop":null}"#, same),
            (r#"{"id":1}"#, r#"{"id":1,"shop":2}"#, other),
            (r#"{"a":{"id":1,"shop":2}}"#, r#"{"a":{"id":1}}"#, other),
            (r#"{"id":1}"#, r#"{"customer":1}"#, other),
            (r#"{"id":1,"shop":2}"#, r#"{"customer":1,"shop":2}"#, other),
            ("\0\0\0\0\x01name", "\0\0\0\0\x02name", other),
            ("\0\0\0\0\x01num", "\0\0\0\0\x02num", None),
            (r#"{"id":1}"#, r#"{"id":"1"}"#, other),
            (r#"{"id":1}"#, r#"{"customer":1,"shop":2}"#, other),
            (r#"{"id":1}"#, "1", other),
            ("1", r#"{"id":2,"shop":1}"#, None),
            (r#"{"id":1,"shop":2}"#, r#"{"customer":3,"shop":2}"#, None),
            (r#"{"id":1,"shop":null}"#, r#"{"id":1,"shop":2}"#, None),
            (r#"{"id":1}"#, r#"{"id":2,"shop":1}"#, None),
        ] {
            let keys = Keys::of(&Request {
                keys: vec![ErasedKey { key: given.into() }],
                ..Request::default()
            });
            assert_eq!(
                keys.matcher().find(stored.as_bytes()),
                expected,
                "{given} {stored}"
            );
        }
    }
}
