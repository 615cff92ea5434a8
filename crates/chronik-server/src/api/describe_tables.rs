//! DescribeTables: v0, a Chronik extension. Lists the topics that are written to tables, and reports the state of the
//! tables that this node writes.
//!
//! Behaviour: topics that the client may not describe are left out. The store's URL is returned only if the client can
//! see a table or has Describe on the cluster. `CommitNow` and the column names need Read on the table's topic.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use chronik_controller::acl::{AclOperation, Resource};
use chronik_protocol::generated::describe_tables_response::DescribedTable;
use chronik_protocol::generated::{
    DescribeTablesRequest as Request, DescribeTablesResponse as Response,
};
use chronik_types::{CollectBTree, NodeId};

use super::access::TopicKey;
use super::{Access, Context, Handled, Handler, message};

pub(super) struct DescribeTables;

impl Handler for DescribeTables {
    type Request = Request;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const ACCESS: Access<Request> = Access::IN_HANDLER;

    async fn handle(context: Context, request: Request) -> Handled<Response> {
        let node = &context.node;
        let mut response = Response::default();
        if request.topics.is_some() || request.commit_now {
            // Wait for current metadata, because the client may have just turned a table on through another node.
            node.wait_for_read_barrier().await;
        }
        let image = node.image();
        let topics: Vec<_> = match &request.topics {
            Some(names) => {
                let names: BTreeSet<_> = names.iter().collect_btree();
                let visible = |name| context.visible_topic(&image, TopicKey::Name(name));
                names.into_iter().filter_map(|name| visible(name)).collect()
            }
            None => context.visible_topics(&image).collect(),
        };
        for topic in topics {
            let Some(settings) = image.table(topic) else {
                continue;
            };
            let name = topic.name.as_str();
            let writer = image.table_writer(topic);
            response.tables.push(DescribedTable {
                name: name.into(),
                writer_id: writer.map_or(-1, NodeId::get),
                is_importing: image.is_importing(&topic.name),
                is_imported: image.imported(&topic.name).is_some(),
                interval_ms: i64::try_from(settings.interval.as_millis()).unwrap_or(i64::MAX),
            });
            if writer != Some(node.config.node_id) {
                continue;
            }
            let may_read = context.may(AclOperation::Read, Resource::topic(name));
            let mut report = node.tables.report(name);
            report.second_columns.retain(|_| may_read);
            response.reports.push(report);
            if let Some(engine) = node.tables.engine.as_ref().filter(|_| request.commit_now)
                && may_read
            {
                engine.commit_now(name);
            }
        }
        if !response.tables.is_empty() || context.may(AclOperation::Describe, Resource::CLUSTER) {
            response.url = message(node.config.table_url.as_ref().map(ToString::to_string));
            response.has_registry =
                node.registry.is_in_use() || node.config.console_registry().is_some();
        }
        response.into()
    }
}
