//! A version as responses show it. Each endpoint leaves out some of the fields.

use std::borrow::Cow;

use serde::Serialize;
use serde_json::Value;

use super::{Call, Outcome};
use crate::content::{AVRO, Metadata, PROTOBUF, Reference};
use crate::error::Error;
use crate::state::Version;
use crate::subject::Subject;
use crate::tags::Tagged;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct View<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) id: Option<i32>,
    guid: String,
    schema_type: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    references: Vec<Reference>,
    #[serde(skip_serializing_if = "Option::is_none")]
    metadata: Option<&'a Metadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rule_set: Option<&'a Value>,
    schema: Cow<'a, str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema_tags: Option<Vec<Tagged>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) aliases: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) max_id: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ts: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) deleted: Option<bool>,
}

impl Call<'_> {
    /// Builds the response view of a version. Applies the query parameters `format`, `findTags` and `referenceFormat`,
    /// which the Python client spells `reference_format`.
    pub(super) fn view<'v>(&self, version: &'v Version) -> Result<View<'v>, Error> {
        let content = &*version.content;
        let mut references = content.references.clone();
        let formats = ["referenceFormat", "reference_format"].map(|name| self.query.get(name));
        if formats.contains(&Some("qualified")) {
            for reference in &mut references {
                let target = Subject::parse_in(&version.key.subject.context, &reference.subject);
                reference.subject = format!(":{}:{}", target.context, target.name);
            }
        }
        Ok(View {
            subject: Some(version.key.subject.to_string()),
            version: Some(version.key.version),
            id: Some(version.id),
            guid: version.guid.to_string(),
            schema_type: &content.schema_type,
            references,
            metadata: content.metadata.as_ref(),
            rule_set: content.rule_set.as_ref(),
            schema: self.text(version)?,
            schema_tags: self.found_tags(version)?,
            aliases: Vec::new(),
            max_id: None,
            ts: version.timestamp_ms,
            deleted: Some(version.is_deleted),
        })
    }

    /// Responds with the schema text itself, not wrapped in a JSON string.
    pub(super) fn bare_text(&self, version: &Version) -> Result<Outcome, Error> {
        Ok(Outcome::bytes(
            self.text(version)?.into_owned().into_bytes(),
        ))
    }

    fn text<'v>(&self, version: &'v Version) -> Result<Cow<'v, str>, Error> {
        let stored = Cow::Borrowed(version.content.text.as_str());
        let format = self.query.get("format").unwrap_or_default();
        let formatted = match version.content.schema_type.as_str() {
            PROTOBUF if format.eq_ignore_ascii_case("serialized") => {
                self.parser.parse_stored(version)?.serialized()
            }
            AVRO if format.eq_ignore_ascii_case("resolved") => {
                for target in self.parser.targets(version)? {
                    self.require_read(&target.key.subject)?;
                }
                self.parser.parse_stored(version)?.resolved()?
            }
            _ => None,
        };
        Ok(formatted.map_or(stored, Cow::Owned))
    }
}
