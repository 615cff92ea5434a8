//! `chronik.create.topics`: the topics that a node creates when it starts.
//!
//! ```text
//! orders,events:6,audit:1:3:retention.ms=30d,users:::compact
//! ```

use chronik_config::{name, without_unit};
use chronik_controller::CreatableTopic;
use chronik_controller::topic_config::validate_topic;
use chronik_types::TopicName;

/// Parses and validates the list.
pub(crate) fn parse(text: &str) -> Result<Vec<CreatableTopic>, String> {
    let mut topics: Vec<CreatableTopic> = Vec::new();
    let items = text.split(',').map(str::trim);
    for item in items.filter(|item| !item.is_empty()) {
        let topic = parse_one(item).map_err(|why| format!("{item:?}: {why}"))?;
        if topics.iter().any(|other| other.name == topic.name) {
            return Err(format!("topic {} is listed twice", topic.name));
        }
        topics.push(topic);
    }
    Ok(topics)
}

fn parse_one(item: &str) -> Result<CreatableTopic, String> {
    let mut parts = item.split(':').map(str::trim);
    let name = parts.next().unwrap_or_default();
    let name = TopicName::new(name).map_err(|error| error.to_string())?;
    if name.is_internal() {
        return Err("the cluster creates its internal topics itself".to_owned());
    }
    let partitions = count(parts.next(), "the number of partitions")?;
    let replication_factor = count(parts.next(), "the replication factor")?;
    let configs = parts.map(config).collect::<Result<Vec<_>, _>>()?;
    let pairs = configs.iter().map(|(name, value)| (&**name, &**value));
    validate_topic(pairs).map_err(|error| error.to_string())?;
    let configs = configs.into_iter().map(|(name, value)| (name, Some(value)));
    Ok(CreatableTopic {
        name: name.as_str().to_owned(),
        partitions: partitions.into(),
        replication_factor,
        assignments: Vec::new(),
        configs: configs.collect(),
    })
}

/// Parses a positive number. Returns -1, which selects the cluster's default, if the text is missing or empty.
fn count(text: Option<&str>, what: &str) -> Result<i16, String> {
    let Some(text) = text.filter(|text| !text.is_empty()) else {
        return Ok(-1);
    };
    let number = text.parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| format!("{what} must be an integer from 1 to {}", i16::MAX))
}

fn config(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) => Ok((name.to_owned(), without_unit(name, value)?)),
        // Accept a bare cleanup policy, because existing compose files use this short form in `KAFKA_CREATE_TOPICS`.
        None if matches!(text, "compact" | "delete") => {
            Ok((name::CLEANUP_POLICY.to_owned(), text.to_owned()))
        }
        None => Err(format!("expected a setting as NAME=VALUE, not {text:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_that_are_left_out_are_the_clusters_defaults() {
        let topics = parse("a, b:6,c::3:retention.ms=1d:compact,").unwrap();
        let counts = topics.iter().map(|t| (t.partitions, t.replication_factor));
        assert_eq!(counts.collect::<Vec<_>>(), [(-1, -1), (6, -1), (-1, 3)]);
        let configs = [("retention.ms", "86400000"), ("cleanup.policy", "compact")];
        let configs = configs.map(|(name, value)| (name.to_owned(), Some(value.to_owned())));
        assert_eq!(topics[2].configs, configs);
    }

    #[test]
    fn an_invalid_item_is_refused_with_its_cause() {
        for (text, cause) in [
            ("a b", "\"a b\""),
            ("a:0", "number of partitions"),
            ("a:1:x", "replication factor"),
            ("a:1:1:tidy", "NAME=VALUE"),
            ("a:1:1:no.such=1", "no.such"),
            ("a,a:2", "listed twice"),
            ("__consumer_offsets", "internal"),
        ] {
            assert!(parse(text).unwrap_err().contains(cause), "{text}");
        }
    }
}
