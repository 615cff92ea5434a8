//! The table of all settings of a node.

pub mod alerts;
pub(crate) mod console;
pub(crate) mod general;
pub(crate) mod oidc;
mod sasl;

use std::sync::LazyLock;

use chronik_controller::broker_config::{broker_config, broker_effect};
use chronik_controller::topic_config::Effect;

use crate::setting::Setting;
use crate::{groups, quotas, tls, transactions};

/// The parts of the table.
const PARTS: &[&[Setting]] = &[
    general::SETTINGS,
    groups::SETTINGS,
    transactions::SETTINGS,
    quotas::SETTINGS,
    tls::SETTINGS,
    sasl::SETTINGS,
    oidc::SETTINGS,
    alerts::SETTINGS,
    console::SETTINGS,
];

/// The table.
pub static SETTINGS: LazyLock<Vec<Setting>> = LazyLock::new(|| PARTS.concat());

impl Setting {
    /// Finds a row by its name.
    pub fn by_name(name: &str) -> Option<&'static Self> {
        SETTINGS.iter().find(|setting| setting.name == name)
    }
}

/// Describes the effect in Chronik of a Kafka broker setting that has no row in this table. Returns `None` for a name
/// that Kafka does not have.
pub fn broker_setting_effect(name: &str) -> Option<&'static str> {
    broker_effect(name).map(Effect::words)
}

/// Whether a Kafka broker setting has no row in this table but still has an effect, because the cluster stores it as a
/// dynamic setting for all brokers.
pub fn is_kept_by_cluster(name: &str) -> bool {
    let row = broker_config(name).filter(|_| Setting::by_name(name).is_none());
    row.is_some_and(|row| row.effect == Effect::Dynamic)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::*;

    #[test]
    fn every_default_is_legal_and_every_name_flag_and_variable_is_unique() {
        let mut seen = std::collections::BTreeSet::new();
        for setting in SETTINGS.iter() {
            if !setting.default.is_empty() {
                assert_eq!(
                    setting.kind.check(setting.default),
                    Ok(()),
                    "{}",
                    setting.name
                );
            }
            assert!(seen.insert(setting.name.to_owned()), "{}", setting.name);
            assert!(seen.insert(setting.variable()), "{}", setting.name);
            if let Some(flag) = setting.flag {
                assert!(seen.insert(format!("--{flag}")), "{flag}");
            }
        }
        assert_eq!(
            Setting::by_name("node.id")
                .map(Setting::variable)
                .as_deref(),
            Some("CHRONIK_NODE_ID")
        );
    }

    #[test]
    fn the_effects_and_defaults_in_kafkas_table_agree_with_the_node_settings() {
        use chronik_controller::broker_config::BROKER_CONFIGS;
        for row in BROKER_CONFIGS.iter() {
            let setting = Setting::by_name(row.name);
            match row.effect {
                Effect::AtStart => assert!(setting.is_some(), "{}", row.name),
                Effect::None(_) => assert!(setting.is_none(), "{}", row.name),
                Effect::Dynamic => {
                    let ours = setting.map(|setting| setting.default);
                    let ours = ours.filter(|default| !default.is_empty());
                    let both = row.default.zip(ours);
                    assert!(
                        both.is_none_or(|(kafkas, ours)| kafkas == ours),
                        "{}",
                        row.name
                    );
                }
            }
        }
    }

    #[test]
    fn each_kind_rejects_invalid_values() {
        assert!(Kind::Int(0, 9).check("10").is_err());
        assert!(Kind::Bool.check("yes").is_err());
        assert!(Kind::Ratio.check("1.1").is_err() && Kind::Ratio.check("NaN").is_err());
        assert!(Kind::Choice(&["a"]).check("b").is_err());
        assert!(Kind::Endpoints.check("nowhere").is_err());
    }
}
