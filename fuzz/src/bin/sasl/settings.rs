//! Stand-ins for the server settings that the included modules use.

pub(crate) mod sasl {
    #[derive(Clone, Copy, PartialEq, Eq)]
    pub(crate) enum Mechanism {
        Plain,
    }

    impl Mechanism {
        pub(crate) const fn name(self) -> &'static str {
            "PLAIN"
        }
    }

    pub(crate) struct OAuthConfig {
        pub(crate) issuer: String,
        pub(crate) audiences: Vec<String>,
        pub(crate) subject_claim: String,
        pub(crate) groups_claim: Option<String>,
        pub(crate) clock_skew_ms: i64,
    }
}
