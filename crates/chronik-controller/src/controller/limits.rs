//! How much of each limit on the cluster's metadata is used.

use super::configs::NAMED_RESOURCES_MAX;
use super::credentials::TOKENS_MAX;
use super::quotas::ENTITIES_MAX;
use crate::acl::Acls;
use crate::image::MetadataImage;

impl MetadataImage {
    /// The name, usage and maximum of each limit at which the controller rejects further entries.
    #[must_use]
    pub fn limit_usage(&self) -> [(&'static str, usize, usize); 5] {
        [
            ("acls", self.acls.len(), Acls::COUNT_MAX),
            ("acl_bytes", self.acls.text_bytes(), Acls::TEXT_BYTES_MAX),
            ("quota_entities", self.client_quotas.len(), ENTITIES_MAX),
            (
                "delegation_tokens",
                self.credentials.tokens().count(),
                TOKENS_MAX,
            ),
            (
                "configured_resources",
                self.configs.len(),
                NAMED_RESOURCES_MAX,
            ),
        ]
    }
}
