//! The JSON Schema of the files, for completion and validation in an editor.

use chronik_config::{BROKER_CONFIGS, GROUP_CONFIGS, TOPIC_CONFIGS, UpdateMode};
use chronik_controller::acl::AclOperation;
use chronik_registry_client::COMPATIBILITY_LEVELS;
use serde_json::{Value, json};

use crate::state::is_operational;

/// Returns `json_schema.json`, completed with the names from the tables of settings and ACL operations.
pub fn json_schema() -> Value {
    let mut schema: Value =
        serde_json::from_str(include_str!("json_schema.json")).expect("a test reads the schema");
    let definitions = &mut schema["definitions"];
    let topics = TOPIC_CONFIGS
        .iter()
        .map(|row| ("topic_config", row.name, row.doc));
    let groups = GROUP_CONFIGS
        .iter()
        .map(|row| ("group_config", row.name, row.doc));
    let cluster = BROKER_CONFIGS
        .iter()
        .filter(|row| row.mode == UpdateMode::ClusterWide)
        .map(|row| ("cluster_config", row.name, row.doc));
    for (scope, name, doc) in topics
        .chain(groups)
        .chain(cluster)
        .filter(|(_, name, _)| !is_operational(name))
    {
        definitions[scope]["properties"][name] =
            json!({ "description": doc, "type": ["string", "number", "boolean", "array"] });
    }
    let operations = AclOperation::VALUES
        .iter()
        .map(|operation| operation.name())
        .chain(["producer", "consumer"]);
    definitions["operation"]["enum"] = operations.map(str::to_lowercase).collect();
    definitions["compatibility"]["enum"] = json!(COMPATIBILITY_LEVELS);
    schema
}
