//! Reports which of the console's actions the user may take, so that the pages can disable the forbidden ones.
//!
//! Out of scope: enforcement. Each node checks the request itself.

use chronik_controller::acl::{AclOperation, Resource};
use serde_json::{Value, json};

use super::{Call, Outcome};
use crate::registry::Right;

/// Maps each action to `null` if it is allowed, or else to the reason why it would be refused.
pub(super) async fn list(call: &Call) -> Outcome {
    use AclOperation::{Alter, AlterConfigs, Create, Delete, Read, Write};
    let may = |operation, resource: Resource<'_>| call.user.may(operation, resource);
    let topic = call.parameter("topic");
    let group = call.parameter("name");
    let mut rights = json!({});
    let mut set = |action: &str, is_allowed: bool, needs: &str| {
        rights[action] = match call.read_only_reason {
            Some(reason) => format!("the console is read-only: {reason}").into(),
            None if is_allowed => Value::Null,
            None => format!("{} lacks the {needs}", call.user.principal()).into(),
        };
    };
    let may_create = may(Create, Resource::CLUSTER) || call.user.may_create_some_topic();
    set("create_topic", may_create, "Create permission on any topic");
    for (action, operation, needs) in [
        ("operate", Alter, "Alter"),
        ("change_alerts", Alter, "Alter"),
        ("change_users", Alter, "Alter"),
        ("change_acls", Alter, "Alter"),
        ("change_quotas", AlterConfigs, "AlterConfigs"),
        ("configure_nodes", AlterConfigs, "AlterConfigs"),
    ] {
        let needs = format!("{needs} permission on the cluster");
        set(action, may(operation, Resource::CLUSTER), &needs);
    }
    if let Some(topic) = topic.as_deref().map(Resource::topic) {
        let may_delete = may(Delete, topic) || may(Delete, Resource::CLUSTER);
        for (action, is_allowed, needs) in [
            ("produce", may(Write, topic), "Write"),
            ("add_partitions", may(Alter, topic), "Alter"),
            ("configure_topic", may(AlterConfigs, topic), "AlterConfigs"),
            ("delete_records", may(Delete, topic), "Delete"),
            ("delete_topic", may_delete, "Delete"),
        ] {
            let needs = format!("{needs} permission on this topic");
            set(action, is_allowed, &needs);
        }
    }
    if let Some(subject) = call.parameter("subject") {
        for (action, right) in [
            ("register_schema", Right::Register),
            ("configure_subject", Right::Configure),
            ("delete_subject", Right::Delete),
        ] {
            let needs = right.permission(&subject);
            set(action, right.is_granted(&*call.user, &subject), &needs);
        }
    }
    if let Some(name) = &group {
        let group = Resource::group(name);
        let needs = "Delete permission on this group";
        set("delete_group", may(Delete, group), needs);
        if may(Read, group) {
            // One readable topic is enough to allow an offset reset, because a reset can be limited to that topic.
            let offsets = if may(AclOperation::Describe, group) {
                call.cluster.client.group_offsets(name).await.ok()
            } else {
                None
            };
            let offsets = offsets.unwrap_or_default();
            let mut topics = offsets.keys().map(|(topic, _)| Resource::topic(topic));
            let may_read = offsets.is_empty() || topics.any(|topic| may(Read, topic));
            let needs = "Read permission on this group's topics";
            set("reset_offsets", may_read, needs);
        } else {
            set("reset_offsets", false, "Read permission on this group");
        }
    }
    Ok(rights)
}
