//! The settings of each scope, derived from the rows.

use std::sync::LazyLock;

use crate::kafka;
use crate::rows::{SUBJECTS, Scope};
use crate::setting::{Effect, Setting};

type Table = LazyLock<Vec<Setting>>;

/// The settings of a node's own configuration, in the order of the rows.
pub static SETTINGS: Table = LazyLock::new(|| {
    let own = of_scope(Scope::Node).filter(|setting| !setting.is_cluster_only);
    let shown = |setting: Setting| Setting {
        default: if setting.is_unset_on_nodes {
            ""
        } else {
            setting.default
        },
        ..setting
    };
    own.map(shown).collect()
});

/// The configurations that AlterConfigs knows for brokers: all of Kafka 4.4, and those of Chronik that can change at
/// run time. Like the following tables, it is sorted by name.
pub static BROKER_CONFIGS: Table = LazyLock::new(|| {
    let is_known =
        |row: &Setting| !row.name.starts_with("chronik.") || row.effect == Effect::Dynamic;
    sorted(
        of_scope(Scope::Node)
            .filter(is_known)
            .chain(kafka::without_effect()),
    )
});
/// The configurations of a topic.
pub static TOPIC_CONFIGS: Table = LazyLock::new(|| sorted(of_scope(Scope::Topic)));
/// The configurations of a group.
pub static GROUP_CONFIGS: Table = LazyLock::new(|| sorted(of_scope(Scope::Group)));
/// The configurations of a client metrics subscription.
pub static CLIENT_METRICS_CONFIGS: Table = LazyLock::new(|| sorted(of_scope(Scope::ClientMetrics)));

/// The values of [`Setting::subject`], in the order of the rows.
pub fn subjects() -> impl Iterator<Item = &'static str> {
    SUBJECTS.iter().map(|(title, _)| *title)
}

fn of_scope(scope: Scope) -> impl Iterator<Item = Setting> {
    SUBJECTS.iter().flat_map(move |(subject, rows)| {
        rows.iter().filter_map(move |(names, row)| {
            let name_in = |wanted| Some(names.iter().find(|(of, _)| *of == wanted)?.1);
            let mut setting = Setting {
                name: name_in(scope)?,
                subject,
                ..*row
            };
            if scope != Scope::Node {
                let synonym = name_in(Scope::Node).filter(|name| broker_config(name).is_some());
                setting.broker_synonym = synonym.or(row.broker_synonym);
                if setting.effect == Effect::AtStart {
                    setting.effect = Effect::Dynamic;
                }
            }
            Some(setting)
        })
    })
}

fn sorted(settings: impl Iterator<Item = Setting>) -> Vec<Setting> {
    let mut table: Vec<_> = settings.collect();
    table.sort_by_key(|setting| setting.name);
    table
}

fn find(table: &'static Table, name: &str) -> Option<&'static Setting> {
    let found = table.binary_search_by_key(&name, |setting| setting.name);
    Some(&table[found.ok()?])
}

/// Looks up a configuration of a broker.
pub fn broker_config(name: &str) -> Option<&'static Setting> {
    find(&BROKER_CONFIGS, name)
}

/// Looks up a configuration of a topic.
pub fn topic_config(name: &str) -> Option<&'static Setting> {
    find(&TOPIC_CONFIGS, name)
}

/// Looks up a configuration of a group.
pub fn group_config(name: &str) -> Option<&'static Setting> {
    find(&GROUP_CONFIGS, name)
}

/// Looks up a configuration of a client metrics subscription.
pub fn client_metrics_config(name: &str) -> Option<&'static Setting> {
    find(&CLIENT_METRICS_CONFIGS, name)
}

/// Whether Kafka lists a configuration only while it is set. That applies to the configurations that a broker's
/// properties file cannot contain.
#[must_use]
pub fn is_listed_only_when_set(name: &str) -> bool {
    name.ends_with(".replication.throttled.rate")
}

impl Setting {
    /// Looks up a setting of a node's own configuration.
    pub fn by_name(name: &str) -> Option<&'static Self> {
        SETTINGS.iter().find(|setting| setting.name == name)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_flags_and_variables_are_unique_and_synonyms_exist() {
        let mut seen = BTreeSet::new();
        for setting in SETTINGS.iter() {
            assert!(seen.insert(setting.variable()), "{}", setting.name);
            assert!(
                setting.flag.is_none_or(|flag| seen.insert(flag.to_owned())),
                "{}",
                setting.name
            );
        }
        for table in [&BROKER_CONFIGS, &TOPIC_CONFIGS, &GROUP_CONFIGS] {
            assert!(table.is_sorted_by(|a, b| a.name < b.name));
            for setting in table.iter() {
                assert!(setting.doc.ends_with('.'), "{}", setting.name);
                assert!(
                    setting.default.is_empty() || setting.check(setting.default).is_ok(),
                    "{}",
                    setting.name
                );
                assert!(
                    setting
                        .broker_synonym
                        .is_none_or(|name| broker_config(name).is_some()),
                    "{}",
                    setting.name
                );
            }
        }
    }
}
