//! Protobuf schemas. Absent: a parser, so every schema is refused.

use crate::{Budget, Import, Incompatibility, Invalid};

pub(crate) struct Parsed(String);

impl Parsed {
    pub(crate) fn parse(_text: &str, _imports: &[Import]) -> Result<Self, Invalid> {
        Err(Invalid::new("Protobuf schemas are not supported"))
    }

    pub(crate) fn canonical(&self) -> &str {
        &self.0
    }

    pub(crate) fn normalized(&self) -> String {
        self.0.clone()
    }

    pub(crate) fn serialized(&self) -> Option<String> {
        None
    }

    pub(crate) fn is_equivalent(&self, other: &Self) -> bool {
        self.0 == other.0
    }

    pub(crate) fn incompatibilities(&self, _: &Self) -> Result<Vec<Incompatibility>, Invalid> {
        Budget::default().spend().map(|()| Vec::new())
    }
}
