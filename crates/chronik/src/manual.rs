//! Embeds the pages of the manual. They are here, in the last crate of the build, so that an edit recompiles no other.

use chronik_manual::{INDEX, Manual};

macro_rules! pages {
    ($($name:literal)*) => {
        &[
            (INDEX, include_str!("../../../docs/README.md")),
            ("changelog", include_str!("../../../CHANGELOG.md")),
            $(($name, include_str!(concat!("../../../docs/", $name, ".md"))),)*
        ]
    };
}

/// A static, because each use of a constant could put another copy of the text into the binary.
pub(crate) static MANUAL: Manual = Manual(pages! {
    "apply" "backup" "cli" "cluster" "compatibility" "configurations" "connect" "console" "consumer-groups"
    "containers" "failover" "findings" "how-it-works" "http" "install" "kubernetes" "limits" "log-events" "metrics"
    "migration" "monitoring" "operations" "performance" "production" "records" "scaling" "schema-registry"
    "security" "share-groups" "single-sign-on" "sizing" "tables" "testing" "topics" "transactions" "troubleshooting"
    "undo" "upgrading" "users"
});
