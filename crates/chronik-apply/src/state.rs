//! The state that was read from a cluster.

use std::collections::{BTreeMap, BTreeSet};

use chronik_client::{QuotaEntity, QuotaLimits, ScramCredentials, ScramMechanism};
use chronik_controller::acl::Acl;
use chronik_controller::{registry_topic, table, tiering, topic_import};
use chronik_registry_client::{Definition, Version, qualify};
use chronik_types::Principal;

use crate::spec::LATEST;

/// The dynamic settings of one resource. A value that the cluster hides is `None`.
pub(crate) type Overrides = BTreeMap<String, Option<String>>;

/// The state of a cluster. Parts that neither the files nor the export need stay empty.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) is_chronik: bool,
    pub(crate) cluster: Overrides,
    pub(crate) topics: BTreeMap<String, TopicState>,
    pub(crate) groups: BTreeMap<String, Overrides>,
    pub(crate) lacks_authorizer: bool,
    pub(crate) acls: BTreeSet<Acl>,
    pub(crate) users: BTreeMap<String, ScramCredentials>,
    /// Whether the password in the files is correct, for each user and each credential that could be tested.
    pub(crate) logins: BTreeMap<String, BTreeMap<ScramMechanism, bool>>,
    pub(crate) quotas: BTreeMap<QuotaEntity, QuotaLimits>,
    pub(crate) subjects: BTreeMap<String, SubjectState>,
    /// Notes on the parts that could not be read.
    pub(crate) notes: Vec<String>,
}

impl State {
    /// Returns `definition` with its unversioned references pinned. If the files contain the referenced schema and it
    /// is already registered, the reference gets that version, even if the subject has a later one.
    pub(crate) fn pin_references(&self, name: &str, definition: &Definition) -> Definition {
        let mut definition = definition.clone();
        for reference in definition
            .references
            .iter_mut()
            .filter(|reference| reference.version == LATEST)
        {
            let target = self.subjects.get(&qualify(&reference.subject, name));
            if let Some(SchemaState::Registered(version)) =
                target.and_then(|target| target.schema.as_ref())
            {
                reference.version = *version;
            }
        }
        definition
    }
}

pub(crate) struct TopicState {
    /// The number of replicas of each partition, once the moves in progress have ended.
    pub(crate) replicas: Vec<usize>,
    pub(crate) settings: Overrides,
    /// The values inherited from the brokers, as far as the files or an export need them.
    pub(crate) inherited: Overrides,
}

#[derive(Default)]
pub(crate) struct SubjectState {
    /// The compatibility level that is set on the subject itself.
    pub(crate) compatibility: Option<String>,
    pub(crate) latest: Option<Version>,
    /// `None` if the files have no schema for this subject.
    pub(crate) schema: Option<SchemaState>,
}

/// The result of checking a schema from the files against the registry.
#[derive(PartialEq, Eq)]
pub(crate) enum SchemaState {
    /// The schema is already registered as this version.
    Registered(i32),
    Compatible,
    Refused(String),
    /// The schema is invalid, whatever the compatibility level.
    Invalid(String),
    /// The schema references a version that this run has yet to register.
    AwaitsReference,
}

/// The client that applies the files.
#[derive(Default)]
pub struct Caller {
    /// The caller's principal. `None` if only the broker knows it, as with a certificate or a token.
    pub principal: Option<Principal>,
    pub logs_in_with_password: bool,
    pub may_have_groups: bool,
    /// Whether the caller is known to be a super user. `false` if the cluster does not reveal it.
    pub is_super_user: bool,
    /// Whether `allow.everyone.if.no.acl.found` is true or hidden.
    pub may_rely_on_open_access: bool,
}

/// Whether this setting holds internal state of the cluster or of a command, such as a replication throttle. Such a
/// setting is neither exported nor removed.
pub(crate) fn is_operational(name: &str) -> bool {
    name.contains(".replication.throttled.")
        || topic_import::NAMES.contains(&name)
        || [
            table::ERASURES,
            table::RESUME,
            tiering::STORE,
            registry_topic::OWNED,
        ]
        .contains(&name)
}

/// Formats a millisecond value that is a whole number of days or hours with that unit, such as `7d`.
pub(crate) fn with_unit(name: &str, value: &str) -> String {
    let millis = value
        .parse::<u64>()
        .ok()
        .filter(|millis| *millis > 0 && name.ends_with(".ms"));
    let in_unit = |(size, unit)| {
        millis
            .filter(|millis| millis.is_multiple_of(size))
            .map(|millis| format!("{}{unit}", millis / size))
    };
    [(86_400_000, "d"), (3_600_000, "h")]
        .into_iter()
        .find_map(in_unit)
        .unwrap_or_else(|| value.to_owned())
}
