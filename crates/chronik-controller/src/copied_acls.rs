//! Remembers which ACLs a migration has copied from another cluster, so that a later run can tell them from this
//! cluster's own. They are stored as configurations of the metadata log, which no client can read:
//!
//! ```text
//! chronik.copied.acls.CLUSTER_ID = 1;CHECKSUM;...
//! ```
//! The first field is the format version, and each checksum has 16 hexadecimal digits. Out of scope: computing the
//! checksums (`chronik-import`).

use crate::image::MetadataImage;
use crate::registry_topic::metadata_log;
use crate::request::{AlterConfigOp, ConfigAlteration};

pub(crate) const PREFIX: &str = "chronik.copied.acls.";

/// The checksums that are stored for a source cluster.
#[must_use]
pub fn stored(image: &MetadataImage, source: &str) -> Vec<i64> {
    parse(
        image
            .config(&metadata_log(), &format!("{PREFIX}{source}"))
            .unwrap_or_default(),
    )
}

fn parse(text: &str) -> Vec<i64> {
    let checksums = text.strip_prefix("1;").unwrap_or_default().split(';');
    checksums
        .filter_map(|hex| Some(u64::from_str_radix(hex, 16).ok()?.cast_signed()))
        .collect()
}

/// The change that replaces the checksums of a source cluster.
#[must_use]
pub fn replacement(source: &str, checksums: &[i64]) -> ConfigAlteration {
    let checksums: Vec<_> = checksums
        .iter()
        .map(|checksum| format!("{checksum:016x}"))
        .collect();
    let value = format!("1;{}", checksums.join(";"));
    ConfigAlteration {
        resource: metadata_log(),
        ops: vec![(format!("{PREFIX}{source}"), AlterConfigOp::Set(Some(value)))],
        replace: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_checksums_of_version_1_are_read() {
        assert_eq!(parse("1;000000000000002a;ffffffffffffffff"), [42, -1]);
        assert_eq!(parse("1;"), []);
    }
}
