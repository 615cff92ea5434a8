//! The interface between the node and a schema registry. The binary supplies the implementation, so that the server and
//! the simulation compile no schema parser.

use std::sync::Arc;

use bytes::Bytes;
use chronik_controller::acl::AclOperation;
use chronik_controller::schema_validation::SubjectStrategy;
use chronik_types::Timestamp;

pub use crate::replica::validator::schema_ids::{RecordPart, SchemaId};

/// A schema registry without I/O.
pub trait SchemaRegistry: Send + Sync {
    /// The state of an empty `_schemas`.
    fn empty_state(&self) -> Box<dyn RegistryState>;

    /// Returns a request's action and the permission that it needs. Does not read the body.
    fn access(&self, request: &RegistryRequest) -> RegistryAccess;

    /// Parses a schema, which may be slow. The error text is returned to the producer.
    fn parse(&self, source: &SchemaSource) -> Result<Arc<dyn PayloadSchema>, Rejection>;
}

/// A parsed schema.
pub trait PayloadSchema: Send + Sync {
    /// Builds the data that validation needs. This may be slow. Returns the fixed part of that data's memory use, which
    /// does not grow with the schema's text.
    fn compile(&self) -> usize;

    /// Validates a key or value. `header` is the value of the record header that carries the schema id. The error text
    /// is returned to the producer.
    fn validate(&self, header: Option<&[u8]>, data: &[u8]) -> Result<(), Rejection>;
}

/// The registry's state, built from the records of `_schemas` up to some offset.
pub trait RegistryState: Send {
    /// Applies the next record. An unreadable record blocks writes.
    fn apply(&mut self, offset: i64, key: Option<&[u8]>, value: Option<&[u8]>);

    /// Blocks writes because records from `offset` on are missing. Without the block, a write could reuse a schema id
    /// that the missing records had assigned.
    fn mark_damaged(&mut self, offset: i64, reason: &str);

    /// The reason why writes are blocked, if they are.
    fn write_block(&self) -> Option<String>;

    /// For a state that another registry has written, returns the reason why this registry should not take it over.
    /// Returns `None` if there is no such reason.
    fn handover_block(&self) -> Option<String> {
        self.write_block()
    }

    /// Returns the records that keep the highest schema ids from being lost in compaction. The result is empty if the
    /// previous registry has already written such records.
    fn missing_id_records(&self) -> Vec<RegistryRecord>;

    /// Returns records that advance the next schema id past any ids that the topic's lost records may have assigned.
    /// `_losses` is how many times the topic has lost records. The result is empty if the log already has such records.
    fn skip_lost_ids(&self, _topic: chronik_types::TopicId, _losses: u32) -> Vec<RegistryRecord> {
        Vec::new()
    }

    /// Returns the size of the state, in constant time.
    fn size(&self) -> RegistrySize;

    /// Checks that an id belongs to its subject, which may be slow. Returns the schema if `usage` requests it.
    fn check_id(&self, usage: &SchemaUse) -> SchemaVerdict;

    /// Returns a copy of the state in constant time. Records that are applied later do not change the copy.
    fn snapshot(&self) -> Box<dyn RegistryState>;

    /// Handles a request, which may be slow. The response is valid once the returned records are committed. The state
    /// stays valid even if only a prefix of those records is committed.
    fn handle(
        &self,
        request: &RegistryRequest,
        now: Timestamp,
        environment: &RegistryEnvironment,
    ) -> (RegistryResponse, Vec<RegistryRecord>);
}

/// The information that a request needs from the node, apart from the registry's state.
pub struct RegistryEnvironment {
    /// The cluster's id.
    pub cluster_id: String,
    /// Whether the user may read the subjects of a topic.
    pub may_read: Box<dyn Fn(&str) -> bool + Send>,
    /// Whether the user may register schemas under a topic's subjects. If a subject is an alias for another subject,
    /// the permission is checked for the topic of that other subject.
    pub may_write: Box<dyn Fn(&str) -> bool + Send>,
    /// Whether a topic validates its payloads against the schemas of a subject.
    pub validates_payloads: Box<SubjectPredicate>,
}

/// A predicate on a subject, given its context and its name.
type SubjectPredicate = dyn Fn(&str, &str) -> bool + Send;

/// The size of a registry, including soft-deleted subjects and versions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RegistrySize {
    /// The number of subjects.
    pub subjects: usize,
    /// The number of versions in all subjects.
    pub versions: usize,
    /// An estimate of the memory use.
    pub bytes: usize,
}

/// A schema id in the keys or values of a topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SchemaUse {
    /// The topic's name.
    pub topic: String,
    /// The context of the topic's subjects; `.` is the default one.
    pub context: String,
    /// Whether the id is in the key or the value.
    pub part: RecordPart,
    /// The topic's subject name strategy for `part`.
    pub strategy: SubjectStrategy,
    /// The schema id.
    pub id: SchemaId,
    /// Whether the caller needs the schema itself, in order to decode payloads.
    pub wants_source: bool,
}

/// Why a schema or a record is not accepted. The text is returned to the producer.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0}")]
pub struct Rejection(pub String);

/// The result of a schema id check. On success it has the schema, if the schema was requested. On failure it has the
/// error text for the producer.
pub type SchemaVerdict = Result<Option<SchemaSource>, Rejection>;

/// Everything that is needed to parse a schema.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SchemaSource {
    /// The `schemaType` of the REST API.
    pub format: String,
    /// The schema.
    pub text: String,
    /// The name and text of every direct or indirect reference, dependencies first.
    pub imports: Vec<(String, String)>,
}

/// A record of `_schemas`.
pub type RegistryRecord = chronik_coordinator::Record;

/// An HTTP request to the registry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegistryRequest {
    /// The HTTP method.
    pub method: String,
    /// The percent-encoded path.
    pub path: String,
    /// The percent-encoded query, without the `?`.
    pub query: String,
    /// The HTTP body.
    pub body: Bytes,
}

/// The registry's HTTP response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegistryResponse {
    /// The HTTP status.
    pub status: u16,
    /// The JSON body.
    pub body: Bytes,
}

impl RegistryResponse {
    /// Builds an error response in the only format that clients parse.
    pub(crate) fn error(status: u16, code: u32, message: &str) -> Self {
        let body = serde_json::json!({ "error_code": code, "message": message });
        Self {
            status,
            body: body.to_string().into(),
        }
    }
}

/// A request's action and the permission that it needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RegistryAccess {
    /// The request's name in the audit log.
    pub action: &'static str,
    /// Whether the request may append records.
    pub writes: bool,
    /// The permission that the request needs.
    pub right: RegistryRight,
}

/// The permission that a request needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RegistryRight {
    /// The user only needs to be logged in. The response contains only data that the user may read.
    Login,
    /// Either the Read or the Write permission on this topic.
    ReadTopic(String),
    /// The permission for this operation on this topic.
    Topic(String, AclOperation),
    /// The permission for this operation on the cluster.
    Cluster(AclOperation),
}
