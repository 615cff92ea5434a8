//! JSON schemas. Absent: a parser, so every schema is refused.

use crate::{Budget, Import, Incompatibility, Invalid};

pub(crate) struct Parsed(String);

impl Parsed {
    pub(crate) fn parse(_text: &str, _imports: &[Import]) -> Result<Self, Invalid> {
        Err(Invalid::new("JSON schemas are not supported"))
    }

    pub(crate) fn canonical(&self) -> &str {
        &self.0
    }

    pub(crate) fn normalized(&self) -> String {
        self.0.clone()
    }

    pub(crate) fn decode(&self, _payload: &[u8]) -> Result<String, Invalid> {
        Err(Invalid::new(format!(
            "cannot decode with {}",
            self.canonical()
        )))
    }

    pub(crate) fn validate(&self, payload: &[u8]) -> Result<(), Invalid> {
        self.decode(payload).map(drop)
    }

    pub(crate) fn encode(&self, json: &crate::json::Json) -> Result<Vec<u8>, Invalid> {
        Err(Invalid::new(format!(
            "cannot encode {json} with {}",
            self.canonical()
        )))
    }

    pub(crate) fn is_equivalent(&self, other: &Self) -> bool {
        self.0 == other.0
    }

    pub(crate) fn incompatibilities(&self, _: &Self) -> Result<Vec<Incompatibility>, Invalid> {
        Budget::default().spend().map(|()| Vec::new())
    }
}
