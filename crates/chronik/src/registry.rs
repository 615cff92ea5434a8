//! Connects the schema registry to the node. Neither crate depends on the other, so that the simulation
//! compiles no schema parser.

use chronik_registry::{Operation, Request, Right, State};
use chronik_server::acl::AclOperation;
use chronik_server::{
    RegistryAccess, RegistryRecord, RegistryRequest, RegistryResponse, RegistryRight,
    RegistryState, SchemaRegistry,
};
use chronik_types::Timestamp;

/// Every node has it, also without the listener: any replica of `_schemas` can become its leader.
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

    fn missing_id_records(&self) -> Vec<RegistryRecord> {
        records(self.0.skip_ids(0))
    }

    fn bytes(&self) -> usize {
        self.0.bytes()
    }

    fn snapshot(&self) -> Box<dyn RegistryState> {
        Box::new(Self(self.0.clone()))
    }

    fn handle(
        &self,
        request: &RegistryRequest,
        now: Timestamp,
        may_read: &dyn Fn(&str) -> bool,
    ) -> (RegistryResponse, Vec<RegistryRecord>) {
        let request = Request {
            body: request.body.to_vec(),
            now_ms: now.as_millis(),
            ..without_body(request)
        };
        let outcome = chronik_registry::handle(&self.0, &request, may_read);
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
