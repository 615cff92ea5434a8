//! A stand-in for the schema registry's state, so that the simulation compiles no schema parser.
//!
//! ```text
//! POST NAME ─► the name's id; a new name gets the next id
//! GET ID    ─► the name, or 404
//! GET       ─► all ids and names, one per line
//! record: the name as key, the id as value
//! ```
//! Out of scope: deletion, compatibility and validation.

mod clients;

use std::collections::BTreeMap;
use std::sync::Arc;

use chronik_server::{
    PayloadSchema, RegistryAccess, RegistryEnvironment, RegistryRecord, RegistryRequest,
    RegistryResponse, RegistryRight, RegistrySize, RegistryState, Rejection, SchemaRegistry,
    SchemaSource, SchemaUse, SchemaVerdict,
};
use chronik_types::Timestamp;

pub(crate) use self::clients::{Phase, RegistryClients};

const NOT_SIMULATED: &str = "validation is not simulated";

/// A registry state without schemas.
pub(crate) struct StandIn;

impl SchemaRegistry for StandIn {
    fn empty_state(&self) -> Box<dyn RegistryState> {
        Box::new(Names::default())
    }

    fn access(&self, request: &RegistryRequest) -> RegistryAccess {
        RegistryAccess {
            action: "Simulate",
            writes: request.method == "POST",
            right: RegistryRight::Login,
        }
    }

    fn parse(&self, _source: &SchemaSource) -> Result<Arc<dyn PayloadSchema>, Rejection> {
        Err(Rejection(NOT_SIMULATED.to_owned()))
    }
}

#[derive(Clone, Default)]
struct Names {
    by_id: Arc<BTreeMap<u32, String>>,
    damage: Option<String>,
}

impl Names {
    fn register(&self, name: &str) -> (u16, String, Vec<RegistryRecord>) {
        if let Some((id, _)) = self.by_id.iter().find(|(_, known)| known.as_str() == name) {
            return (200, id.to_string(), Vec::new());
        }
        if let Some(damage) = &self.damage {
            return (500, damage.clone(), Vec::new());
        }
        let id = self.by_id.last_key_value().map_or(1, |(id, _)| id + 1);
        let record = RegistryRecord {
            key: name.to_owned().into(),
            value: Some(id.to_string().into()),
        };
        (200, id.to_string(), vec![record])
    }

    fn read(&self, id: &str) -> (u16, String, Vec<RegistryRecord>) {
        let Ok(id) = id.parse::<u32>() else {
            let lines = self.by_id.iter().map(|(id, name)| format!("{id} {name}"));
            return (200, lines.collect::<Vec<_>>().join("\n"), Vec::new());
        };
        match self.by_id.get(&id) {
            Some(name) => (200, name.clone(), Vec::new()),
            None => (404, String::new(), Vec::new()),
        }
    }
}

impl RegistryState for Names {
    fn apply(&mut self, offset: i64, key: Option<&[u8]>, value: Option<&[u8]>) {
        let name = String::from_utf8_lossy(key.unwrap_or_default()).into_owned();
        match String::from_utf8_lossy(value.unwrap_or_default()).parse::<u32>() {
            Ok(id) => {
                Arc::make_mut(&mut self.by_id).insert(id, name);
            }
            Err(_) => self.mark_damaged(offset, "a record has no id"),
        }
    }

    fn mark_damaged(&mut self, offset: i64, reason: &str) {
        self.damage = Some(format!("offset {offset}: {reason}"));
    }

    fn write_block(&self) -> Option<String> {
        self.damage.clone()
    }

    fn missing_id_records(&self) -> Vec<RegistryRecord> {
        Vec::new()
    }

    fn size(&self) -> RegistrySize {
        RegistrySize {
            versions: self.by_id.len(),
            ..RegistrySize::default()
        }
    }

    fn check_id(&self, _usage: &SchemaUse) -> SchemaVerdict {
        Err(Rejection(NOT_SIMULATED.to_owned()))
    }

    fn snapshot(&self) -> Box<dyn RegistryState> {
        Box::new(self.clone())
    }

    fn handle(
        &self,
        request: &RegistryRequest,
        _now: Timestamp,
        _environment: &RegistryEnvironment,
    ) -> (RegistryResponse, Vec<RegistryRecord>) {
        let (status, body, records) = match request.method.as_str() {
            "POST" => self.register(&request.path),
            _ => self.read(&request.path),
        };
        let body = body.into();
        (RegistryResponse { status, body }, records)
    }
}
