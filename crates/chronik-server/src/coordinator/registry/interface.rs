//! What the node needs of a schema registry. The binary supplies it, so that the server and the
//! simulation compile no schema parser.

use bytes::Bytes;
use chronik_controller::acl::AclOperation;
use chronik_types::Timestamp;

/// A schema registry without I/O.
pub trait SchemaRegistry: Send + Sync {
    /// The state of an empty `_schemas`.
    fn empty_state(&self) -> Box<dyn RegistryState>;

    /// What a request does and which permission it needs. Does not read the body.
    fn access(&self, request: &RegistryRequest) -> RegistryAccess;
}

/// The records of `_schemas` up to some offset.
pub trait RegistryState: Send {
    /// Applies the next record. An unreadable one blocks writes.
    fn apply(&mut self, offset: i64, key: Option<&[u8]>, value: Option<&[u8]>);

    /// Blocks writes because records from `offset` on are missing: their ids could be given out again.
    fn mark_damaged(&mut self, offset: i64, reason: &str);

    /// Why writes are blocked.
    fn write_block(&self) -> Option<String>;

    /// Records that keep the highest ids through compaction, where another registry has written none.
    fn missing_id_records(&self) -> Vec<RegistryRecord>;

    /// An estimate of the memory that the state holds.
    fn bytes(&self) -> usize;

    /// A copy that later records do not change, in constant time.
    fn snapshot(&self) -> Box<dyn RegistryState>;

    /// Decides a request; it may take long. `may_read` takes a topic's name. The response is valid once
    /// the records are committed, and every prefix of them is a valid state.
    fn handle(
        &self,
        request: &RegistryRequest,
        now: Timestamp,
        may_read: &dyn Fn(&str) -> bool,
    ) -> (RegistryResponse, Vec<RegistryRecord>);
}

/// A record of `_schemas`.
pub type RegistryRecord = chronik_coordinator::Record;

/// An HTTP request to the registry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegistryRequest {
    /// The HTTP method.
    pub method: String,
    /// Percent-encoded.
    pub path: String,
    /// Percent-encoded, without the `?`.
    pub query: String,
    /// The HTTP body.
    pub body: Bytes,
}

/// The registry's HTTP response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegistryResponse {
    /// The HTTP status.
    pub status: u16,
    /// JSON.
    pub body: Bytes,
}

impl RegistryResponse {
    /// An error in the only form that clients parse.
    pub(crate) fn error(status: u16, code: u32, message: &str) -> Self {
        let body = serde_json::json!({ "error_code": code, "message": message });
        Self {
            status,
            body: body.to_string().into(),
        }
    }
}

/// What a request does and needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegistryAccess {
    /// Its name in the audit log.
    pub action: &'static str,
    /// Whether it may append records.
    pub writes: bool,
    /// The permission that it needs.
    pub right: RegistryRight,
}

/// The permission that a request needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RegistryRight {
    /// None; the response holds only what the user may read.
    Login,
    /// Read or Write on this topic.
    ReadTopic(String),
    /// This operation on this topic.
    Topic(String, AclOperation),
    /// This operation on the cluster.
    Cluster(AclOperation),
}
