//! What the files declare, with the file and line of each part.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::rc::Rc;

use chronik_client::{QuotaEntity, QuotaLimits, ScramMechanism, Secret};
use chronik_controller::acl::{Acl, PatternType, Permission, ResourceType};
use chronik_controller::{schema_validation, table, tiering};
use chronik_registry_client::{Definition, Reference, qualify};
use chronik_settings::broker::MIN_ISR;
use chronik_types::words::some_of;

/// The subject name that stands for the whole registry.
pub(crate) const REGISTRY: &str = "";
/// The version of a reference that specifies no version.
pub(crate) const LATEST: i32 = -1;

/// A line of a file.
#[derive(Clone, Debug)]
pub(crate) struct Origin {
    pub(crate) file: Rc<str>,
    pub(crate) line: usize,
}

impl Origin {
    pub(crate) fn message(&self, text: impl fmt::Display) -> String {
        format!("{self}: {text}")
    }

    pub(crate) fn with<T>(&self, value: T) -> Listed<T> {
        Listed {
            origin: self.clone(),
            value,
        }
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)
    }
}

/// A value, and the line that declares it.
#[derive(Clone, Debug)]
pub(crate) struct Listed<T> {
    pub(crate) origin: Origin,
    pub(crate) value: T,
}

/// Setting values by name, with units already converted to plain numbers.
pub(crate) type Settings = BTreeMap<String, Listed<String>>;

/// The content of all files of one run.
#[derive(Clone, Debug, Default)]
pub struct Spec {
    pub(crate) cluster: Option<Listed<Settings>>,
    pub(crate) topics: BTreeMap<String, Listed<Topic>>,
    pub(crate) groups: BTreeMap<String, Listed<Settings>>,
    /// The accounts by principal, in the form `TYPE:NAME`.
    pub(crate) accounts: BTreeMap<String, Listed<Account>>,
    pub(crate) quotas: BTreeMap<QuotaEntity, Listed<QuotaLimits>>,
    pub(crate) subjects: BTreeMap<String, Listed<Subject>>,
    /// The keys of `subjects`, grouped in dependency order. A subject references only subjects of earlier groups, or
    /// subjects that the files do not list.
    pub(crate) subject_rounds: Vec<Vec<String>>,
    /// Notes on the parts of the files that were left out.
    pub(crate) notes: Vec<String>,
    /// When a node applies the files at startup: the keys of the items that changed since the last run. Only these
    /// items may be modified. `None` for any other run.
    pub(crate) changed: Option<BTreeSet<String>>,
}

#[derive(Clone, Debug)]
pub(crate) struct Topic {
    pub(crate) partitions: Option<i32>,
    pub(crate) replicas: Option<i16>,
    pub(crate) settings: Settings,
    /// The names in `settings` that need not be set on the topic if the brokers' default already has the same value.
    pub(crate) inherited: BTreeSet<String>,
}

/// A user, or a principal of another type, which has only ACLs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Account {
    pub(crate) acls: BTreeMap<Acl, Origin>,
    /// Whether the principal's entries use only `grants` and never `acls`. The files then manage only the scopes in
    /// `granted`, and its other ACLs are kept.
    pub(crate) is_shared: bool,
    pub(crate) granted: BTreeSet<GrantScope>,
    /// The mechanisms for which a credential must exist.
    pub(crate) mechanisms: BTreeSet<ScramMechanism>,
    pub(crate) source: Option<PasswordSource>,
    pub(crate) password: Option<Secret>,
}

/// The ALLOWs or the DENYs of one principal on one resource pattern.
pub(crate) type GrantScope = (ResourceType, PatternType, String, Permission);

pub(crate) fn scope_of(acl: &Acl) -> GrantScope {
    (
        acl.resource_type,
        acl.pattern_type,
        acl.name.clone(),
        acl.permission,
    )
}

impl Account {
    /// Whether the files revoke this ACL from the principal.
    pub(crate) fn revokes(&self, acl: &Acl) -> bool {
        !self.acls.contains_key(acl) && (!self.is_shared || self.granted.contains(&scope_of(acl)))
    }

    pub(crate) fn needs_credentials(&self) -> bool {
        self.source.is_some() || !self.mechanisms.is_empty()
    }
}

/// Where a user's password is read from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PasswordSource {
    File(PathBuf),
    Variable(String),
}

#[derive(Clone, Debug)]
pub(crate) struct Subject {
    pub(crate) definition: Option<Definition>,
    pub(crate) compatibility: Option<&'static str>,
}

impl Subject {
    /// Each reference, with the full name of the subject that it refers to. `name` is the name of this subject.
    pub(crate) fn references(&self, name: &str) -> impl Iterator<Item = (String, &Reference)> {
        let references = self
            .definition
            .iter()
            .flat_map(|definition| &definition.references);
        references.map(move |reference| (qualify(&reference.subject, name), reference))
    }
}

/// The features that a single development node has enabled.
#[derive(Clone, Copy, Default)]
pub struct DevelopmentNode {
    pub has_logins: bool,
    pub has_authorizer: bool,
    pub has_registry: bool,
    pub has_backup: bool,
    pub has_tables: bool,
}

impl Spec {
    pub fn has_schemas(&self) -> bool {
        !self.subjects.is_empty()
    }

    pub fn has_principals(&self) -> bool {
        !self.accounts.is_empty()
    }

    pub fn has_group_acls(&self) -> bool {
        self.accounts
            .values()
            .any(|account| account.value.acls.keys().any(Acl::is_of_group))
    }

    /// The users that need SCRAM credentials, by name.
    pub(crate) fn logins(&self) -> impl Iterator<Item = (&str, &Listed<Account>)> {
        let accounts = self
            .accounts
            .iter()
            .filter(|(_, account)| account.value.needs_credentials());
        accounts
            .filter_map(|(principal, account)| Some((principal.strip_prefix("User:")?, account)))
    }

    /// Loads the password of each user that needs credentials, by calling `load` with the user's name and password
    /// source. Returns the failures.
    pub fn load_passwords(
        &mut self,
        load: impl Fn(&str, Option<&PasswordSource>) -> Result<Option<Secret>, String>,
    ) -> Vec<String> {
        let mut failures = Vec::new();
        for (
            principal,
            Listed {
                origin,
                value: account,
            },
        ) in &mut self.accounts
        {
            let Some(user) = principal
                .strip_prefix("User:")
                .filter(|_| account.needs_credentials())
            else {
                continue;
            };
            match load(user, account.source.as_ref()) {
                Ok(password) => account.password = password,
                Err(cause) => {
                    failures.push(origin.message(format!("the password of {user}: {cause}")))
                }
            }
        }
        failures
    }

    /// Removes the parts that the development node does not support, so that tests can use the production files.
    pub fn fit_to(&mut self, node: DevelopmentNode) {
        let mut left_out = BTreeSet::new();
        let topics = self
            .topics
            .values_mut()
            .map(|topic| &mut topic.value.settings);
        for settings in topics.chain(self.cluster.iter_mut().map(|cluster| &mut cluster.value)) {
            let needs = [
                (MIN_ISR, false),
                (tiering::ENABLED, node.has_backup),
                (table::MODE, node.has_tables),
            ];
            for (name, is_met) in needs
                .into_iter()
                .chain(schema_validation::NAMES.map(|name| (name, node.has_registry)))
            {
                if !is_met && settings.remove(name).is_some() {
                    left_out.insert(name);
                }
            }
        }
        for topic in self.topics.values_mut() {
            if topic.value.replicas.take() > Some(1) {
                left_out.insert("replicas");
            }
        }
        for Listed { value: account, .. } in self.accounts.values_mut() {
            if !node.has_authorizer && !account.acls.is_empty() {
                account.acls.clear();
                left_out.insert("ACLs");
            }
            if !node.has_logins && account.needs_credentials() {
                account.source = None;
                account.mechanisms.clear();
                left_out.insert("passwords");
            }
        }
        if !node.has_registry && self.has_schemas() {
            self.subjects.clear();
            self.subject_rounds.clear();
            left_out.insert("schemas");
        }
        if !left_out.is_empty() {
            self.notes.push(format!(
                "left out on this node for development: {}",
                Vec::from_iter(left_out).join(", ")
            ));
        }
    }

    /// Sorts the subjects by their references into `subject_rounds`. Fails if the references form a cycle or are nested
    /// too deeply.
    pub(crate) fn order_subjects(&mut self) -> Result<(), String> {
        const DEPTH_MAX: usize = 100;
        let mut waiting = BTreeSet::from_iter(self.subjects.keys().cloned());
        while let Some(first) = waiting.first() {
            let is_ready = |name: &&String| {
                let mut references = self.subjects[*name].value.references(name);
                references.all(|(target, reference)| {
                    !waiting.contains(&target) || (target == **name && reference.version != LATEST)
                })
            };
            let round: Vec<_> = waiting.iter().filter(is_ready).cloned().collect();
            if round.is_empty() || self.subject_rounds.len() == DEPTH_MAX {
                let text = format!(
                    "the references of {} form a cycle, or are over {DEPTH_MAX} deep",
                    some_of(&waiting)
                );
                return Err(self.subjects[first].origin.message(text));
            }
            waiting.retain(|name| round.binary_search(name).is_err());
            self.subject_rounds.push(round);
        }
        Ok(())
    }
}
