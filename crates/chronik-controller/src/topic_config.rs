//! Validates the configurations of a topic.

use chronik_config::{name, topic_config};
use chronik_types::ErrorCode;

use crate::error::ApiError;

/// Validates the explicitly set configurations of one topic, individually and in combination.
pub fn validate_topic<'a>(
    configs: impl Iterator<Item = (&'a str, &'a str)>,
) -> Result<(), ApiError> {
    let mut min_lag = 0;
    let mut max_lag = i64::MAX;
    for (name, value) in configs {
        let config = topic_config(name).ok_or_else(|| {
            ApiError::new(
                ErrorCode::InvalidConfig,
                format!("Unknown topic config name: {name}"),
            )
        })?;
        config
            .check(value)
            .map_err(|why| ApiError::new(ErrorCode::InvalidConfig, why))?;
        match name {
            name::MIN_COMPACTION_LAG_MS => min_lag = value.trim().parse().unwrap_or(min_lag),
            name::MAX_COMPACTION_LAG_MS => max_lag = value.trim().parse().unwrap_or(max_lag),
            _ => {}
        }
    }
    if min_lag > max_lag {
        return Err(ApiError::new(
            ErrorCode::InvalidConfig,
            format!(
                "conflict topic config setting min.compaction.lag.ms ({min_lag}) > \
                 max.compaction.lag.ms ({max_lag})"
            ),
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_values_are_refused_with_kafkas_messages() {
        let refused = |name, value| {
            validate_topic([(name, value)].into_iter())
                .expect_err("refused")
                .message
                .expect("has a message")
        };
        expect_test::expect![[r#"
            Unknown topic config name: nope
            Invalid value abc for configuration retention.ms: Not a number of type LONG
            Invalid value 1 for configuration segment.bytes: Value must be at least 1048576
            Invalid value brotli for configuration compression.type: String must be one of: uncompressed, zstd, lz4, snappy, gzip, producer
            Invalid value yes for configuration preallocate: Expected value to be either true or false
            Invalid value 1.5 for configuration min.cleanable.dirty.ratio: Value must be no more than 1
            Invalid value shred for configuration cleanup.policy: String must be one of: compact, delete
            Configuration 'cleanup.policy' values must not be empty.
            Invalid value 0 for configuration compression.gzip.level: Value must be between 1 and 9 or equal to -1
            Invalid value strong for configuration chronik.durability: String must be one of: quorum-fsync, quorum-memory"#]]
        .assert_eq(
            &[
                refused("nope", "1"),
                refused("retention.ms", "abc"),
                refused("segment.bytes", "1"),
                refused("compression.type", "brotli"),
                refused("preallocate", "yes"),
                refused("min.cleanable.dirty.ratio", "1.5"),
                refused("cleanup.policy", "compact,shred"),
                refused("cleanup.policy", "delete,"),
                refused("compression.gzip.level", "0"),
                refused("chronik.durability", "strong"),
            ]
            .join("\n"),
        );
    }

    #[test]
    fn a_cleanup_policy_may_be_empty_or_contain_duplicates() {
        for value in ["", " ", "delete", "compact, delete", "delete,delete"] {
            let policy = [("cleanup.policy", value)];
            assert_eq!(validate_topic(policy.into_iter()), Ok(()), "{value:?}");
        }
    }

    #[test]
    fn a_minimum_lag_above_the_maximum_is_refused() {
        let both = [
            ("min.compaction.lag.ms", "10"),
            ("max.compaction.lag.ms", "5"),
        ];
        assert!(validate_topic(both.into_iter()).is_err());
    }
}
