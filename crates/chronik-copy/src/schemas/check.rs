//! Checks the schema ids of records that are produced unchanged.

use std::collections::BTreeSet;

use chronik_client::ProducerRecord;
use chronik_registry_client::Registry;
use chronik_schema::wire::SchemaId;

use super::{IDS_MAX, KEY, VALUE};

/// The target's registry, and the ids that have passed.
pub struct SchemaCheck {
    registry: Registry,
    /// The part, the id, and whether the data may be a plain number or a UUID.
    passed: BTreeSet<(&'static str, SchemaId, bool)>,
}

impl SchemaCheck {
    /// Sends no request.
    pub const fn new(registry: Registry) -> Self {
        Self {
            registry,
            passed: BTreeSet::new(),
        }
    }

    /// Fails if the registry has a record's schema id neither for the topic that it comes from nor for its target, or
    /// the record does not match that schema.
    /// An unknown id passes, because no consumer can decode it wrongly, and binary data can look like any id.
    pub async fn check(
        &mut self,
        [source, topic]: [&str; 2],
        record: &ProducerRecord,
    ) -> Result<(), String> {
        for (part, data) in [(KEY, &record.key), (VALUE, &record.value)] {
            let Some((framed, may_be_plain)) = part.framed(data.as_ref(), &record.headers) else {
                continue;
            };
            let id = framed.id;
            if (may_be_plain && part.name == KEY.name)
                || self.passed.contains(&(part.name, id, may_be_plain))
            {
                continue;
            }
            let subject = format!("{topic}-{}", part.name);
            let failed = |error| format!("the schema id {id} cannot be checked: {error}");
            match Box::pin(self.registry.schema_of_record(id, &subject)).await {
                Ok((schema, _)) if may_be_plain && schema.decode(&framed.payload()).is_err() => {}
                Ok((schema, _)) if schema.decode(&framed.payload()).is_err() => {
                    return Err(format!(
                        "the {} does not match schema {id} of this cluster",
                        part.name
                    ));
                }
                Ok(_) => {
                    let is_foreign = async |subject: &str| {
                        Box::pin(self.registry.is_foreign(id, subject))
                            .await
                            .map_err(failed)
                    };
                    if is_foreign(&subject).await?
                        && is_foreign(&format!("{source}-{}", part.name)).await?
                    {
                        return Err(format!(
                            "the {} has the schema id {id}, which {subject} does not have",
                            part.name
                        ));
                    }
                }
                Err(error) if error.is_outage() => return Err(failed(error)),
                Err(_) => {}
            }
            if self.passed.len() >= IDS_MAX {
                self.passed.clear();
            }
            self.passed.insert((part.name, id, may_be_plain));
        }
        Ok(())
    }
}
