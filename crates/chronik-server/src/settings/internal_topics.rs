//! Topics that come to be without anybody creating them: what they are created with.
//!
//! A client that asks for a name may bring its topic about (auto-creation); the topics that
//! coordinators keep their state in have settings of their own, whoever asks first. How many replicas
//! there can be is the controller's to say: it knows of nodes that have not registered yet.

use chronik_controller::CreatableTopic;
pub(crate) use chronik_types::CONSUMER_OFFSETS;

use crate::settings::NodeConfig;

/// What a topic of this name is created with.
pub(crate) fn creatable(name: &str, config: &NodeConfig) -> CreatableTopic {
    let topic = CreatableTopic {
        name: name.to_owned(),
        partitions: -1,
        replication_factor: -1,
        ..CreatableTopic::default()
    };
    if name != CONSUMER_OFFSETS {
        return topic;
    }
    let groups = &config.groups;
    let settings = [
        ("cleanup.policy", "compact".to_owned()),
        ("compression.type", "producer".to_owned()),
        ("segment.bytes", groups.offsets_segment_bytes.to_string()),
    ];
    CreatableTopic {
        partitions: groups.offsets_partitions,
        configs: settings
            .into_iter()
            .map(|(name, value)| (name.to_owned(), Some(value)))
            .collect(),
        ..topic
    }
}
