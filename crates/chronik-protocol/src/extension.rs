//! Chronik's own APIs, which share the client listener with Kafka's.

use crate::ApiKey;

const FIRST_EXTENSION_KEY: i16 = 10_000;

impl ApiKey {
    /// Whether this API is Chronik's own. ApiVersions does not list such an API.
    #[must_use]
    pub const fn is_extension(self) -> bool {
        self.code() >= FIRST_EXTENSION_KEY
    }
}
