//! The schema of a request body: parsed, in canonical or normalized form, and with its inherited metadata and rules.

use chronik_schema::Schema;
use serde::Deserialize;
use serde_json::Value;

use super::Call;
use crate::content::{
    AVRO, Content, Metadata, Reference, VERSION_PROPERTY, merge_rule_sets, null_as_default,
};
use crate::error::{Code, Error};
use crate::parser::invalid;
use crate::settings::Config;
use crate::state::{Filter, Version};
use crate::subject::Subject;
use crate::tags::Tagged;

/// The body of a registration, a lookup or a compatibility check.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SchemaBody {
    #[serde(default, deserialize_with = "null_as_default")]
    pub(super) schema: String,
    pub(super) schema_type: Option<String>,
    #[serde(default, deserialize_with = "null_as_default")]
    pub(super) references: Vec<Reference>,
    pub(super) metadata: Option<Metadata>,
    pub(super) rule_set: Option<Value>,
    pub(super) id: Option<i32>,
    pub(super) version: Option<i32>,
    #[serde(default, deserialize_with = "null_as_default")]
    pub(super) schema_tags_to_add: Vec<Tagged>,
    #[serde(default, deserialize_with = "null_as_default")]
    pub(super) schema_tags_to_remove: Vec<Tagged>,
    #[serde(default, deserialize_with = "null_as_default")]
    pub(super) propagate_schema_tags: bool,
}

impl SchemaBody {
    pub(super) fn edits_tags(&self) -> bool {
        !self.schema_tags_to_add.is_empty() || !self.schema_tags_to_remove.is_empty()
    }
}

pub(super) struct Candidate {
    pub(super) content: Content,
    pub(super) schema: Schema,
    /// The schema as it was sent, if normalization has changed it.
    pub(super) sent: Option<Schema>,
}

impl Candidate {
    /// Sets the candidate's metadata and rules. They come from the request, or from the subject's `latest` version if
    /// the request has none. The defaults and overrides in `config` are then merged in.
    pub(super) fn inherit(&mut self, latest: Option<&Version>, config: &Config) {
        let content = &mut self.content;
        let own = content.metadata.take();
        let layers = [
            config.metadata("defaultMetadata"),
            own.or_else(|| latest?.content.metadata.clone()),
            config.metadata("overrideMetadata"),
        ];
        content.metadata = layers.into_iter().flatten().reduce(Metadata::merge);
        let own = content.rule_set.take();
        let layers = [
            config.0.get("defaultRuleSet").cloned(),
            own.or_else(|| latest?.content.rule_set.clone()),
            config.0.get("overrideRuleSet").cloned(),
        ];
        content.rule_set = layers.into_iter().flatten().reduce(merge_rule_sets);
        content.drop_empty_rules();
    }

    /// Runs the stricter checks for new versions, unless `validateNewSchemas` is off. Existing and imported schemas are
    /// exempt, because schemas in old registries often fail these checks.
    pub(super) fn check_new(&self, config: &Config) -> Result<(), Error> {
        if config.flag("validateNewSchemas") != Some(false) {
            self.schema.check_new()?;
        }
        Ok(())
    }

    pub(super) fn set_version_property(&mut self, version: Option<i32>) {
        let properties = &mut self.content.metadata.get_or_insert_default().properties;
        match version {
            Some(version) => properties.insert(VERSION_PROPERTY.to_owned(), version.to_string()),
            None => properties.remove(VERSION_PROPERTY),
        };
    }
}

impl Call<'_> {
    /// Builds the candidate from a request body. `targets` selects the versions that its references may point to: only
    /// live versions, or also soft-deleted ones.
    pub(super) fn candidate(
        &self,
        subject: &Subject,
        body: &SchemaBody,
        targets: Filter,
    ) -> Result<Candidate, Error> {
        if body.schema.trim().is_empty() {
            return Err(invalid("it is empty"));
        }
        if body
            .rule_set
            .as_ref()
            .is_some_and(|rules| !rules.is_object())
        {
            return Err(Code::InvalidRuleSet.with("The ruleSet is not a JSON object."));
        }
        let schema_type = body.schema_type.as_deref().filter(|name| !name.is_empty());
        let content = Content {
            schema_type: schema_type.unwrap_or(AVRO).to_owned(),
            text: body.schema.clone(),
            references: self.pin_references(subject, &body.references, targets)?,
            metadata: body
                .metadata
                .clone()
                .map(|own| Metadata::default().merge(own)),
            rule_set: body.rule_set.clone(),
        };
        self.canonicalize(subject, content)
    }

    /// Parses the schema, and replaces its text with the canonical or normalized text that is stored.
    pub(super) fn canonicalize(
        &self,
        subject: &Subject,
        mut content: Content,
    ) -> Result<Candidate, Error> {
        let mut schema = self.parser.parse(&subject.context, &content)?;
        let mut sent = None;
        if self.query.flag("normalize")
            || self.state.config(subject).flag("normalize") == Some(true)
        {
            content.text = schema.normalized();
            content.references.sort();
            content.references.dedup();
            if content.text != schema.canonical() {
                let normalized = self.parser.parse(&subject.context, &content)?;
                sent = Some(std::mem::replace(&mut schema, normalized));
            }
        } else {
            content.text = schema.canonical().to_owned();
        }
        Ok(Candidate {
            content,
            schema,
            sent,
        })
    }

    /// Checks the direct references, and replaces `-1` with the number of the latest version.
    fn pin_references(
        &self,
        subject: &Subject,
        references: &[Reference],
        targets: Filter,
    ) -> Result<Vec<Reference>, Error> {
        let pin = |reference: &Reference| {
            self.require_read(&Subject::parse_in(&subject.context, &reference.subject))?;
            let target = self.parser.target(&subject.context, reference)?;
            if !targets.admits(target) {
                let name = &reference.name;
                let key = &target.key;
                return Err(invalid(format!(
                    "the reference '{name}' names {key}, which is soft-deleted"
                )));
            }
            Ok(Reference {
                version: target.key.version,
                ..reference.clone()
            })
        };
        references.iter().map(pin).collect()
    }
}
