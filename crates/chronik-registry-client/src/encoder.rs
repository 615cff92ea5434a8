//! Encodes JSON with one version of a subject, as a serializer does.

use chronik_schema::{Format, Schema, wire};

use crate::{Deleted, Registry, RegistryError, Version};

/// An encoder for one version of a subject.
pub struct Encoder {
    version: Version,
    schema: Schema,
    message: Option<String>,
}

impl Encoder {
    /// Fetches version `number` of the subject, by default the latest. `message` selects a Protobuf message type, by
    /// default the first.
    pub async fn new(
        registry: &Registry,
        subject: &str,
        number: Option<i32>,
        message: Option<&str>,
    ) -> Result<Self, RegistryError> {
        let version = registry.version(subject, number, Deleted::Hidden).await?;
        Self::of_version(registry, version, message).await
    }

    /// Like [`Self::new`], for a version that is already fetched.
    pub async fn of_version(
        registry: &Registry,
        version: Version,
        message: Option<&str>,
    ) -> Result<Self, RegistryError> {
        let schema = registry
            .parse(&version.subject, &version.definition)
            .await?;
        if message.is_some() && schema.format() != Format::Protobuf {
            return Err(RegistryError::Schema(format!(
                "only a Protobuf schema has messages to choose from, and this one has the type {}",
                schema.format().name()
            )));
        }
        Ok(Self {
            version,
            schema,
            message: message.map(str::to_owned),
        })
    }

    /// The version that this encoder uses.
    pub fn version(&self) -> &Version {
        &self.version
    }

    /// The format of the schema.
    pub fn format(&self) -> Format {
        self.schema.format()
    }

    /// Returns the schema id followed by the encoded payload. An error names the invalid field.
    pub fn encode(&self, json: &str) -> Result<Vec<u8>, String> {
        match self.schema.encode(json, self.message.as_deref()) {
            Ok(payload) => Ok(wire::frame(self.version.id, &payload)),
            Err(cause) => Err(format!(
                "{cause} (version {} of {})",
                self.version.version, self.version.subject
            )),
        }
    }
}
