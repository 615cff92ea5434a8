//! The configuration of a subject or context: `/config`. An update changes the fields that it names, and
//! `null` removes a field.

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::{Call, Outcome, describe};
use crate::content::Metadata;
use crate::error::{Code, Error};
use crate::record::{Key, Record};
use crate::settings::{Config, LEVEL_FIELD, Level};
use crate::subject::Subject;

/// The field name of the compatibility level in an update request and its response.
const UPDATE_LEVEL_FIELD: &str = "compatibility";

/// The fields that the API shows and changes. Other stored fields are kept.
const FIELDS: [(&str, Kind); 13] = [
    (LEVEL_FIELD, Kind::Level),
    ("alias", Kind::Text),
    ("aliasForDeks", Kind::Text),
    ("normalize", Kind::Flag),
    ("validateFields", Kind::Flag),
    ("validateNewSchemas", Kind::Flag),
    ("validateRules", Kind::Flag),
    ("compatibilityPolicy", Kind::Policy),
    ("compatibilityGroup", Kind::Text),
    ("defaultMetadata", Kind::Metadata),
    ("overrideMetadata", Kind::Metadata),
    ("defaultRuleSet", Kind::RuleSet),
    ("overrideRuleSet", Kind::RuleSet),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Level,
    Policy,
    Text,
    Flag,
    Metadata,
    RuleSet,
}

impl Call<'_> {
    pub(super) fn get_config(&self, scope: &Subject) -> Result<Outcome, Error> {
        if self.query.flag("defaultToGlobal") {
            return Ok(Outcome::json(&shown(&self.state.config(scope))));
        }
        let config = self.own_config_with_level(scope).ok_or_else(|| {
            Code::NoOwnConfig.with(format!(
                "{} has no configuration of its own.",
                describe(scope)
            ))
        })?;
        Ok(Outcome::json(&config))
    }

    pub(super) fn set_config(&self, scope: &Subject) -> Result<Outcome, Error> {
        scope.validate()?;
        let mut body: Map<String, Value> = self.request.json()?;
        let stored = self.state.own_config(scope);
        let mut config = stored.cloned().unwrap_or_default();
        for (field, kind) in FIELDS {
            let name = if kind == Kind::Level {
                UPDATE_LEVEL_FIELD
            } else {
                field
            };
            match body.remove(name) {
                None => None,
                Some(Value::Null) => config.0.remove(field),
                Some(value) => config
                    .0
                    .insert(field.to_owned(), validate(name, kind, value)?),
            };
        }
        self.writable_mode(scope)?;
        let mut records = Vec::new();
        if stored != Some(&config) {
            self.require_space()?;
            records.push(Record::config(scope, &config));
        }
        let mut response = shown(&config);
        if let Some(level) = response.remove(LEVEL_FIELD) {
            response.insert(UPDATE_LEVEL_FIELD.to_owned(), level);
        }
        Ok(Outcome::json(&response).after(records))
    }

    pub(super) fn delete_config(&self, scope: &Subject) -> Result<Outcome, Error> {
        let previous = self.own_config_with_level(scope);
        let previous = previous.ok_or_else(|| Error::subject_not_found(scope))?;
        self.writable_mode(scope)?;
        let records = self.state.tombstones(&Key::Config(scope.clone()));
        Ok(Outcome::json(&previous).after(records))
    }

    /// Returns the config fields that are set on the scope itself, together with its effective compatibility level.
    /// Returns `None` if the scope has no config of its own, except for the top-level scope, which always has one.
    fn own_config_with_level(&self, scope: &Subject) -> Option<Map<String, Value>> {
        let own = self.state.own_config(scope).map(shown);
        let mut fields = own.or_else(|| scope.is_top_level().then(Map::new))?;
        let level = self.state.config(scope).level();
        fields.insert(LEVEL_FIELD.to_owned(), level.name().into());
        Some(fields)
    }
}

fn shown(config: &Config) -> Map<String, Value> {
    let field = |(name, _): &(&str, Kind)| Some(((*name).to_owned(), config.0.get(*name)?.clone()));
    FIELDS.iter().filter_map(field).collect()
}

/// Validates the value of a field, and returns it in the form in which it is stored.
fn validate(name: &str, kind: Kind, value: Value) -> Result<Value, Error> {
    let wrong =
        |expected: &str| Code::BadRequest.with(format!("The field {name} must be {expected}."));
    match (kind, value) {
        (Kind::Level, value) => match value.as_str().and_then(Level::parse) {
            Some(level) => Ok(level.name().into()),
            None => Err(Code::InvalidLevel.with(format!(
                "The compatibility level {value} is none of {}.",
                Level::ALL.map(Level::name).join(", ")
            ))),
        },
        (Kind::Policy, value) => match value.as_str().map(str::to_ascii_uppercase) {
            Some(policy) if policy == "STRICT" || policy == "LENIENT" => Ok(policy.into()),
            _ => Err(Code::InvalidLevel.with(format!(
                "The compatibility policy {value} is neither STRICT nor LENIENT."
            ))),
        },
        (Kind::Text, value @ Value::String(_))
        | (Kind::Flag, value @ Value::Bool(_))
        | (Kind::RuleSet, value @ Value::Object(_)) => Ok(value),
        (Kind::Flag, value) if value == "true" || value == "false" => Ok((value == "true").into()),
        (Kind::Metadata, value) => match Metadata::deserialize(value) {
            Ok(metadata) => Ok(json!(Metadata::default().merge(metadata))),
            Err(error) => Err(wrong(&format!("valid metadata: {error}"))),
        },
        (Kind::Text, _) => Err(wrong("a string")),
        (Kind::Flag, _) => Err(wrong("true or false")),
        (Kind::RuleSet, _) => Err(wrong("an object")),
    }
}
