//! A version as responses show it. Each endpoint leaves out some of the fields.

use std::borrow::Cow;

use serde::Serialize;
use serde_json::Value;

use super::{Call, Outcome};
use crate::content::{Metadata, PROTOBUF, Reference};
use crate::error::Error;
use crate::state::Version;
use crate::subject::Subject;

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
    pub(super) max_id: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ts: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) deleted: Option<bool>,
}

impl Call<'_> {
    /// Applies the parameters `format` and `referenceFormat`.
    pub(super) fn view<'v>(&self, version: &'v Version) -> Result<View<'v>, Error> {
        let content = &*version.content;
        let mut references = content.references.clone();
        if self.query.get("referenceFormat") == Some("qualified") {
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
            max_id: None,
            ts: version.timestamp_ms,
            deleted: Some(version.is_deleted),
        })
    }

    /// The schema alone, not as a JSON string.
    pub(super) fn bare_text(&self, version: &Version) -> Result<Outcome, Error> {
        Ok(Outcome::bytes(
            self.text(version)?.into_owned().into_bytes(),
        ))
    }

    fn text<'v>(&self, version: &'v Version) -> Result<Cow<'v, str>, Error> {
        let stored = Cow::Borrowed(version.content.text.as_str());
        if self.query.get("format") != Some("serialized") || version.content.schema_type != PROTOBUF
        {
            return Ok(stored);
        }
        let serialized = self.parser.parse_stored(version)?.serialized();
        Ok(serialized.map_or(stored, Cow::Owned))
    }
}
