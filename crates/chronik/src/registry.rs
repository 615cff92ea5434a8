//! Connects the schema registry to the node. Neither crate depends on the other, so that the simulation
//! compiles no schema parser.

use std::sync::Arc;

use chronik_io::task::BoxFuture;
use chronik_registry::{Environment, Operation, Request, Right, State, Strategy, Usage};
use chronik_registry_client as client;
use chronik_schema::wire::{self, Framed};
use chronik_schema::{Format, Import, Schema};
use chronik_server::Rejection;
use chronik_server::acl::AclOperation;
use chronik_server::{
    NodeAccess, PayloadSchema, RecordPart, RegistryAccess, RegistryEnvironment, RegistryRecord,
    RegistryRequest, RegistryResponse, RegistryRight, RegistrySize, RegistryState, SchemaId,
    SchemaRegistry, SchemaSource, SchemaUse, SchemaVerdict, SubjectStrategy,
};
use chronik_types::Timestamp;

/// The schema registry. Every node has it, even without the registry listener, because any replica of `_schemas` can
/// become the leader.
pub(crate) struct Registry;

impl SchemaRegistry for Registry {
    fn empty_state(&self) -> Box<dyn RegistryState> {
        Box::new(Schemas(State::default()))
    }

    fn access(&self, request: &RegistryRequest) -> RegistryAccess {
        let access = chronik_registry::access(&without_body(request));
        let acl = |operation| match operation {
            Operation::Read => AclOperation::DescribeConfigs,
            Operation::Write => AclOperation::Write,
            Operation::Delete => AclOperation::Delete,
            Operation::AlterConfigs => AclOperation::AlterConfigs,
        };
        RegistryAccess {
            action: access.action,
            writes: access.writes,
            right: match access.right {
                Right::Login => RegistryRight::Login,
                Right::Topic(topic, Operation::Read) => RegistryRight::ReadTopic(topic),
                Right::Topic(topic, operation) => RegistryRight::Topic(topic, acl(operation)),
                Right::Cluster(operation) => RegistryRight::Cluster(acl(operation)),
            },
        }
    }

    fn parse(&self, source: &SchemaSource) -> Result<Arc<dyn PayloadSchema>, Rejection> {
        let format = Format::from_name(&source.format);
        let format = format
            .ok_or_else(|| Rejection(format!("its schema has the type {}", source.format)))?;
        let imports = source.imports.iter().cloned();
        let imports: Vec<_> = imports.map(|(name, text)| Import { name, text }).collect();
        match Schema::parse(format, &source.text, &imports) {
            Ok(schema) => Ok(Arc::new(Parsed(schema))),
            Err(error) => Err(Rejection(format!("its schema cannot be parsed: {error}"))),
        }
    }
}

struct Parsed(Schema);

impl PayloadSchema for Parsed {
    fn compile(&self) -> usize {
        self.0.compile()
    }

    fn validate(&self, header: Option<&[u8]>, data: &[u8]) -> Result<(), Rejection> {
        let framed = Framed::split(header, data).map_err(|error| Rejection(error.to_string()))?;
        let checked = self.0.validate(&framed.payload());
        checked.map_err(|error| {
            Rejection(format!(
                "it does not conform to schema {}: {error}",
                framed.id
            ))
        })
    }
}

struct Schemas(State);

impl RegistryState for Schemas {
    fn apply(&mut self, offset: i64, key: Option<&[u8]>, value: Option<&[u8]>) {
        self.0.apply(offset, key, value);
    }

    fn mark_damaged(&mut self, offset: i64, reason: &str) {
        self.0.mark_damaged(offset, reason);
    }

    fn write_block(&self) -> Option<String> {
        self.0.write_block()
    }

    fn handover_block(&self) -> Option<String> {
        self.0.handover_block()
    }

    fn missing_id_records(&self) -> Vec<RegistryRecord> {
        records(self.0.skip_ids(0))
    }

    fn skip_lost_ids(&self, topic: chronik_types::TopicId, losses: u32) -> Vec<RegistryRecord> {
        records(self.0.skip_lost_ids(&topic.to_string(), losses))
    }

    fn size(&self) -> RegistrySize {
        RegistrySize {
            subjects: self.0.subject_count(),
            versions: self.0.version_count(),
            bytes: self.0.bytes(),
        }
    }

    fn check_id(&self, used: &SchemaUse) -> SchemaVerdict {
        let id = match used.id {
            SchemaId::Id(id) => wire::SchemaId::Id(id),
            SchemaId::Guid(guid) => wire::SchemaId::Guid(guid),
        };
        let usage = Usage {
            topic: &used.topic,
            is_key: used.part == RecordPart::Key,
            strategy: match used.strategy {
                SubjectStrategy::TopicName => Strategy::TopicName,
                SubjectStrategy::RecordName => Strategy::RecordName,
                SubjectStrategy::TopicRecordName => Strategy::TopicRecordName,
            },
            context: Some(&used.context),
        };
        if !used.wants_source {
            return self.0.check_id(id, usage).map(|()| None).map_err(Rejection);
        }
        let source = self.0.source(id, usage).map_err(Rejection)?;
        let imports = source.imports.into_iter();
        Ok(Some(SchemaSource {
            format: source.format.name().to_owned(),
            text: source.text,
            imports: imports.map(|import| (import.name, import.text)).collect(),
        }))
    }

    fn snapshot(&self) -> Box<dyn RegistryState> {
        Box::new(Self(self.0.clone()))
    }

    fn handle(
        &self,
        request: &RegistryRequest,
        now: Timestamp,
        environment: &RegistryEnvironment,
    ) -> (RegistryResponse, Vec<RegistryRecord>) {
        let request = Request {
            body: request.body.to_vec(),
            now_ms: now.as_millis(),
            ..without_body(request)
        };
        let environment = Environment {
            cluster_id: &environment.cluster_id,
            may_read: &*environment.may_read,
            may_write: &*environment.may_write,
            validates_payloads: &*environment.validates_payloads,
        };
        let outcome = chronik_registry::respond(&self.0, &request, environment);
        let response = RegistryResponse {
            status: outcome.status,
            body: outcome.body.into(),
        };
        (response, records(outcome.records))
    }
}

fn records(records: Vec<chronik_registry::Record>) -> Vec<RegistryRecord> {
    let records = records.into_iter().map(|record| RegistryRecord {
        key: record.key.into(),
        value: record.value.map(Into::into),
    });
    records.collect()
}

fn without_body(request: &RegistryRequest) -> Request {
    Request {
        method: request.method.clone(),
        path: request.path.clone(),
        query: request.query.clone(),
        body: Vec::new(),
        now_ms: 0,
    }
}

/// A transport to the built-in registry, for a client inside the node.
pub(crate) struct BuiltIn(pub(crate) Arc<dyn NodeAccess>);

impl client::Transport for BuiltIn {
    fn send(&self, request: client::Request) -> BoxFuture<'_, Result<client::Response, String>> {
        let response = call(request, |request| self.0.call_registry(request));
        Box::pin(async move { Ok(response.await) })
    }
}

/// Converts a request of the registry client, passes it to `serve`, and converts the response.
pub(crate) fn call(
    request: client::Request,
    serve: impl FnOnce(RegistryRequest) -> BoxFuture<'static, RegistryResponse>,
) -> BoxFuture<'static, client::Response> {
    let (path, query) = request.path.split_once('?').unwrap_or((&request.path, ""));
    let response = serve(RegistryRequest {
        method: request.method.to_owned(),
        path: path.to_owned(),
        query: query.to_owned(),
        body: request.body.unwrap_or_default().into(),
    });
    Box::pin(async move {
        let response = response.await;
        client::Response {
            status: response.status,
            body: response.body.into(),
        }
    })
}
