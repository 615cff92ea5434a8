//! Checks on generated schemas of every draft that a change reported as compatible makes no value invalid.
//!
//! Confluent's rules allow some unsound changes (`docs/schema-registry.md`). To avoid them, the generator writes no
//! `default`, always sets the `type` that a keyword applies to, and closes or constrains any object with patterns. The
//! rules also allow overlapping branches in the reader's `oneOf`, so the test validates the reader's `oneOf` as an
//! `anyOf`.

use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng};
use serde_json::{Value, json};

use crate::{Format, Schema};

const DRAFTS: [&str; 5] = [
    "http://json-schema.org/draft-04/schema#",
    "http://json-schema.org/draft-06/schema#",
    "http://json-schema.org/draft-07/schema#",
    "https://json-schema.org/draft/2019-09/schema",
    "https://json-schema.org/draft/2020-12/schema",
];
const NAMES: [&str; 3] = ["a", "ab", "b"];
const PATTERNS: [&str; 3] = ["^a", "^b", "b$"];
const TYPES: [&str; 7] = [
    "integer", "number", "string", "array", "array", "object", "object",
];

struct Generator {
    rng: TestRng,
    draft: usize,
}

impl Generator {
    fn below(&mut self, end: usize) -> usize {
        self.rng.next_u32() as usize % end
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    /// Generates a schema. `is_positive` is false inside a keyword such as `not`, `if` or `contains`. In such a
    /// position, a subschema that rejects a value can make the whole payload valid.
    fn schema(&mut self, depth: usize, is_positive: bool, kind: Option<&str>) -> Value {
        match self.below(10) {
            0 if kind.is_none() => return json!({}),
            1 if kind.is_none() => return json!({"enum": [self.value(0), self.value(0)]}),
            _ => {}
        }
        let kind = kind.unwrap_or_else(|| self.pick(&TYPES));
        let mut schema = json!({"type": kind});
        for _ in 0..self.below(if depth == 0 { 2 } else { 4 }) {
            self.set_keyword(&mut schema, depth, is_positive);
        }
        schema
    }

    fn set_keyword(&mut self, schema: &mut Value, depth: usize, is_positive: bool) {
        let Some(kind) = TYPES.into_iter().find(|name| schema["type"] == *name) else {
            return *schema = self.schema(depth, is_positive, None);
        };
        let own: &[&str] = match kind {
            "string" => &["minLength", "maxLength", "pattern"],
            "array" => &[
                "minItems",
                "maxItems",
                "uniqueItems",
                "items",
                "prefixItems",
                "additionalItems",
                "unevaluatedItems",
                "contains",
                "minContains",
                "maxContains",
            ],
            "object" => &[
                "minProperties",
                "maxProperties",
                "required",
                "properties",
                "properties",
                "patternProperties",
                "additionalProperties",
                "unevaluatedProperties",
                "propertyNames",
                "dependencies",
                "dependentRequired",
                "dependentSchemas",
            ],
            _ => &[
                "minimum",
                "maximum",
                "exclusiveMinimum",
                "exclusiveMaximum",
                "multipleOf",
            ],
        };
        let keyword = match self.below(5) {
            0 if depth > 0 => self.pick(&[
                "allOf", "anyOf", "oneOf", "not", "if", "then", "else", "const", "enum",
            ]),
            _ => self.pick(own),
        };
        let sub = |this: &mut Self, is_positive, kind| match (depth.checked_sub(1), this.below(6)) {
            (Some(depth), 1..) => this.schema(depth, is_positive, kind),
            (_, choice) => (choice % 2 == 1).into(),
        };
        let name = self.pick(&NAMES);
        let count = self.below(4);
        match keyword {
            "properties" => schema[keyword][name] = sub(self, is_positive, None),
            "patternProperties" => {
                schema[keyword][self.pick(&PATTERNS)] = sub(self, is_positive, None)
            }
            "dependentSchemas" => schema[keyword][name] = sub(self, is_positive, Some(kind)),
            "dependencies" if self.draft >= 3 => {}
            "dependencies" | "dependentRequired" => {
                schema[keyword][name] = json!([self.pick(&NAMES)])
            }
            "oneOf" if !is_positive => {}
            "contains" => {
                schema[keyword] = sub(self, false, None);
                if count < 2 {
                    schema[["minContains", "maxContains"][count]] = self.below(3).into();
                }
            }
            "if" => {
                schema[keyword] = sub(self, false, Some(kind));
                schema[["then", "else"][count % 2]] = sub(self, is_positive, Some(kind));
            }
            _ => {
                schema[keyword] = match keyword {
                    "pattern" => self.pick(&PATTERNS).into(),
                    "required" => json!([name]),
                    "multipleOf" => (count + 1).into(),
                    "uniqueItems" => (count > 0).into(),
                    "exclusiveMinimum" | "exclusiveMaximum" if self.draft == 0 => {
                        (count > 0).into()
                    }
                    "const" => self.value(1),
                    "enum" => json!([self.value(1), self.value(1)]),
                    "prefixItems" => (0..count).map(|_| sub(self, is_positive, None)).collect(),
                    "items" if self.draft < 4 && count > 1 => {
                        (1..count).map(|_| sub(self, is_positive, None)).collect()
                    }
                    "allOf" | "anyOf" | "oneOf" => (0..=count % 2)
                        .map(|_| sub(self, is_positive, Some(kind)))
                        .collect(),
                    "not" => sub(self, false, Some(kind)),
                    "then" | "else" => sub(self, is_positive, Some(kind)),
                    "propertyNames" => sub(self, is_positive, Some("string")),
                    _ if keyword.starts_with(['m', 'e']) => count.into(),
                    _ => sub(self, is_positive, None),
                }
            }
        }
    }

    /// Sets or removes a keyword of the schema or of one of its subschemas.
    fn change(&mut self, schema: &mut Value, depth: usize, is_positive: bool) {
        let Value::Object(keywords) = schema else {
            return *schema = self.schema(depth, is_positive, None);
        };
        let names: Vec<_> = keywords
            .keys()
            .filter(|keyword| *keyword != "type")
            .cloned()
            .collect();
        let Some(keyword) = names.get(self.below(names.len() + 1)) else {
            return self.set_keyword(schema, depth, is_positive);
        };
        let is_positive = is_positive && !["not", "if", "contains"].contains(&&**keyword);
        let has_map = ["properties", "patternProperties", "dependentSchemas"].contains(&&**keyword);
        let has_list = keyword.ends_with("Of") || keyword == "items" || keyword == "prefixItems";
        let choice = self.below(4);
        let at = self.below(2);
        let inner = match &mut keywords[keyword] {
            Value::Object(map) if has_map && choice == 0 => {
                return drop(map.remove(self.pick(&NAMES)));
            }
            _ if choice == 0 => None,
            Value::Object(map) if has_map => map.values_mut().nth(at),
            Value::Array(list) if has_list => list.get_mut(at),
            Value::Number(number) => return *number = (1 + self.below(3)).into(),
            one => Some(one).filter(|value| value.get("type").is_some()),
        };
        match inner {
            Some(inner) => self.change(inner, depth.saturating_sub(1), is_positive),
            None => _ = keywords.remove(keyword),
        }
    }

    fn value(&mut self, depth: usize) -> Value {
        match self.below(if depth == 0 { 3 } else { 9 }) {
            0 => self.below(5).into(),
            1 => self.pick(&["", "a", "ab", "b", "bab"]).into(),
            2 => json!([null, 1.5, 2, [], {}])[self.below(5)].clone(),
            3..6 => (0..self.below(4)).map(|_| self.value(depth - 1)).collect(),
            _ => (0..self.below(4))
                .map(|_| (self.pick(&NAMES), self.value(depth - 1)))
                .collect(),
        }
    }

    fn parse(&self, schema: &Value) -> Option<Schema> {
        let mut root = schema.as_object()?.clone();
        root.insert("$schema".to_owned(), DRAFTS[self.draft].into());
        Schema::parse(Format::Json, &Value::from(root).to_string(), &[]).ok()
    }
}

fn has_open_patterns(schema: &Value) -> bool {
    let is_open = schema
        .get("additionalProperties")
        .is_none_or(|additional| *additional == true);
    (schema.get("patternProperties").is_some() && is_open)
        || match schema {
            Value::Object(members) => members.values().any(has_open_patterns),
            Value::Array(items) => items.iter().any(has_open_patterns),
            _ => false,
        }
}

fn one_of_as_any_of(schema: &Value) -> Value {
    match schema {
        Value::Array(items) => items.iter().map(one_of_as_any_of).collect(),
        Value::Object(members) => {
            let mut copy: Value = members
                .iter()
                .map(|(name, value)| (name, one_of_as_any_of(value)))
                .collect();
            if let Some(branches) = copy.as_object_mut().unwrap().remove("oneOf") {
                let mut all = copy["allOf"].as_array().cloned().unwrap_or_default();
                all.push(json!({"anyOf": branches}));
                copy["allOf"] = all.into();
            }
            copy
        }
        other => other.clone(),
    }
}

#[test]
fn no_value_of_the_writer_is_invalid_for_a_compatible_reader() {
    let rounds = std::env::var("PROPTEST_CASES").map_or(3000, |cases| cases.parse().unwrap());
    let mut generator = Generator {
        rng: TestRng::deterministic_rng(RngAlgorithm::ChaCha),
        draft: 0,
    };
    let mut compared = 0;
    let mut faults = Vec::new();
    let values: Vec<_> = (0..400)
        .map(|at| generator.value(at % 3).to_string())
        .collect();
    for _ in 0..rounds {
        generator.draft = generator.pick(&[0, 1, 2, 3, 3, 4, 4, 4]);
        let old = generator.schema(2, true, None);
        let mut new = old.clone();
        for _ in 0..=generator.below(2) {
            generator.change(&mut new, 2, true);
        }
        if old == new || has_open_patterns(&old) || has_open_patterns(&new) {
            continue;
        }
        for (written, read) in [(&old, &new), (&new, &old)] {
            let [Some(writer), Some(reader), Some(lenient)] =
                [written, read, &one_of_as_any_of(read)].map(|schema| generator.parse(schema))
            else {
                continue;
            };
            if !reader.incompatibilities(&writer).unwrap().is_empty() {
                continue;
            }
            compared += 1;
            let breaks = |payload: &&String| {
                writer.validate(payload.as_bytes()).is_ok()
                    && lenient.validate(payload.as_bytes()).is_err()
            };
            faults.extend(values.iter().find(breaks).map(|value| {
                format!(
                    "draft {}: {value} fits {written}, but not {read}",
                    generator.draft
                )
            }));
        }
    }
    faults.sort_by_key(String::len);
    assert!(
        faults.is_empty(),
        "{} faults:\n{}",
        faults.len(),
        faults[..faults.len().min(12)].join("\n")
    );
    assert!(
        compared > rounds / 4,
        "only {compared} changes were compatible"
    );
}
