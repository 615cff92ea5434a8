//! The settings with which topics are created automatically.
//!
//! A client's request for an unknown topic may create it (auto-creation). The coordinators' internal topics always get
//! their own settings, no matter which request creates them. The controller chooses the replication factor, because it
//! also knows the nodes that have not registered yet.

use chronik_config::name;
use chronik_controller::CreatableTopic;
pub use chronik_types::{CONSUMER_OFFSETS, TRANSACTION_STATE};

use crate::node_config::NodeConfig;

/// Returns the partitions and settings with which a topic of this name is created automatically.
pub fn creatable(name: &str, config: &NodeConfig) -> CreatableTopic {
    let topic = CreatableTopic {
        name: name.to_owned(),
        partitions: -1,
        replication_factor: -1,
        ..CreatableTopic::default()
    };
    let transactions = &config.transactions;
    let (partitions, mut settings) = match name {
        CONSUMER_OFFSETS => {
            let settings = vec![
                (name::COMPRESSION_TYPE, "producer".to_owned()),
                (
                    name::SEGMENT_BYTES,
                    config.groups.offsets_segment_bytes.to_string(),
                ),
            ];
            (config.groups.offsets_partitions, settings)
        }
        TRANSACTION_STATE => {
            let mut settings = vec![
                (name::COMPRESSION_TYPE, "uncompressed".to_owned()),
                (
                    name::SEGMENT_BYTES,
                    transactions.log_segment_bytes.to_string(),
                ),
                (name::UNCLEAN_LEADER_ELECTION_ENABLE, "false".to_owned()),
            ];
            let min_isr = transactions.log_min_isr;
            settings.extend(min_isr.map(|min| (name::MIN_INSYNC_REPLICAS, min.to_string())));
            (transactions.log_partitions, settings)
        }
        _ => return topic,
    };
    settings.insert(0, (name::CLEANUP_POLICY, "compact".to_owned()));
    CreatableTopic {
        partitions,
        configs: settings
            .into_iter()
            .map(|(name, value)| (name.to_owned(), Some(value)))
            .collect(),
        ..topic
    }
}
