//! Converts a record's payload (the bytes after the schema id) to JSON text and back.

use crate::json::Json;
use crate::{Invalid, Parsed, Schema};

impl Schema {
    /// Decodes the payload to one line of JSON, with exact values and the fields in the schema's order. A Protobuf
    /// payload begins with its message indexes.
    pub fn decode(&self, payload: &[u8]) -> Result<String, Invalid> {
        Ok(self.decode_with_loss(payload)?.0)
    }

    /// Like `decode`, but also describes data that the JSON omits: a Protobuf field with an unknown number, or a
    /// repeated key.
    pub fn decode_with_loss(&self, payload: &[u8]) -> Result<(String, Option<String>), Invalid> {
        match &self.0 {
            Parsed::Avro(schema) => Ok((schema.decode(payload)?, None)),
            Parsed::Protobuf(schema) => schema.decode(payload),
            Parsed::Json(schema) => schema.decode(payload),
        }
    }

    /// Checks that the payload conforms to the schema.
    pub fn validate(&self, payload: &[u8]) -> Result<(), Invalid> {
        match &self.0 {
            Parsed::Avro(schema) => schema.validate(payload),
            Parsed::Protobuf(schema) => schema.validate(payload),
            Parsed::Json(schema) => schema.validate(payload),
        }
    }

    /// Fails if the schema has a feature that would make [`Schema::validate`] reject valid payloads.
    pub fn check_validation(&self) -> Result<(), Invalid> {
        match &self.0 {
            Parsed::Avro(_) => Ok(()),
            Parsed::Protobuf(schema) => schema.check_validation(),
            Parsed::Json(schema) => schema.check_validation(),
        }
    }

    /// Builds the validator and returns its estimated memory in bytes. The estimate excludes memory that is
    /// proportional to the size of the schema's text.
    pub fn compile(&self) -> usize {
        match &self.0 {
            Parsed::Avro(_) | Parsed::Protobuf(_) => 0,
            Parsed::Json(schema) => schema.compile(),
        }
    }

    /// The inverse of [`Schema::decode`]. `message` names a Protobuf message; the default is the first.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, Invalid> {
        let json = &Json::parse(json)?;
        match (&self.0, message) {
            (Parsed::Protobuf(schema), _) => schema.encode(json, message),
            (Parsed::Avro(schema), None) => schema.encode(json),
            (Parsed::Json(schema), None) => schema.encode(json),
            (Parsed::Avro(_) | Parsed::Json(_), Some(_)) => Err(Invalid::new(
                "only a Protobuf schema has messages to choose from",
            )),
        }
    }
}
