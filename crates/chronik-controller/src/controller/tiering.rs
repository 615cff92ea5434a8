//! The changes of a topic's configuration that tiered storage allows.

use std::collections::BTreeMap;

use chronik_config::name::REMOTE_LOG_DELETE_ON_DISABLE;
use chronik_config::{invalid_value, list, name, topic_config};
use chronik_types::{ErrorCode, TopicName};

use super::ControllerSettings;
use crate::error::{ApiError, ItemResult};
use crate::image::MetadataImage;
use crate::record::ConfigResource;
use crate::registry_topic::is_true;
use crate::tiering::{COPY_DISABLED, ENABLED, STORE, store_refusal};

const NO_STORE: &str = "Tiered Storage functionality is disabled in the broker. \
                        Topic cannot be configured with remote log storage. \
                        Set chronik.remote.url on every node.";

const NOT_DELETED: &str = "It is invalid to disable remote storage without deleting remote data. \
    If you want to keep the remote data and turn to read only, please set \
    `remote.storage.enable=true,remote.log.copy.disable=true`. If you want to disable remote storage and \
    delete all remote data, please set `remote.storage.enable=false,remote.log.delete.on.disable=true`.";

const COMPACTED: &str = "Remote log storage only supports topics with cleanup.policy=delete or \
                         cleanup.policy being an empty list.";

type Configs = BTreeMap<String, String>;

fn invalid(text: impl Into<String>) -> ItemResult<()> {
    Err(ApiError::new(ErrorCode::InvalidConfig, text.into()))
}

fn is_on(configs: &Configs, name: &str) -> bool {
    configs.get(name).is_some_and(|value| is_true(value))
}

/// Applies the rules of tiered storage to the configurations of a new or changed topic, which have already passed the
/// general validation. Keeps [`STORE`] in `after` while tiering is enabled, and removes it otherwise.
pub(super) fn complete(
    settings: &ControllerSettings,
    image: &MetadataImage,
    topic: &TopicName,
    before: &Configs,
    after: &mut Configs,
) -> ItemResult<()> {
    let was_enabled = is_on(before, ENABLED);
    let marked = after.remove(STORE);
    if marked.is_some() && !was_enabled {
        return Err(store_refusal());
    }
    if !is_on(after, ENABLED) {
        return if was_enabled && !is_on(after, REMOTE_LOG_DELETE_ON_DISABLE) {
            invalid(NOT_DELETED)
        } else {
            Ok(())
        };
    }
    if !was_enabled && !settings.has_store {
        return invalid(NO_STORE);
    }
    // Skip the checks if only `STORE` changes. Broker defaults may have changed since tiering was enabled, and that
    // must not prevent the topic's store from being recorded.
    if !before
        .iter()
        .filter(|(name, _)| *name != STORE)
        .eq(after.iter())
    {
        check_enabled(settings, image, topic, after)?;
    }
    let store = before.get(STORE).cloned().or(marked);
    after.extend(store.map(|id| (STORE.to_owned(), id)));
    Ok(())
}

fn check_enabled(
    settings: &ControllerSettings,
    image: &MetadataImage,
    topic: &TopicName,
    configs: &Configs,
) -> ItemResult<()> {
    let value = |name: &str| {
        let row = topic_config(name)?;
        let inherited = row.broker_synonym.and_then(|synonym| {
            let of_node = || settings.topic_defaults.get(synonym).map(String::as_str);
            image
                .config(&ConfigResource::ClusterDefault, synonym)
                .or_else(of_node)
        });
        let own = configs.get(name).map(String::as_str);
        Some(own.or(inherited).unwrap_or(row.default).trim())
    };
    if topic.is_internal() {
        return invalid(format!(
            "The cluster writes {topic}, so it cannot be tiered."
        ));
    }
    if list(value(name::CLEANUP_POLICY).unwrap_or_default()).any(|policy| policy == "compact") {
        return invalid(COMPACTED);
    }
    let backup = crate::backup::ENABLED;
    if !value(backup).is_some_and(is_true) {
        return invalid(format!(
            "Tiered storage reads from the backup, so it needs {backup}=true."
        ));
    }
    for total in [name::RETENTION_BYTES, name::RETENTION_MS] {
        let local = format!("local.{total}");
        let number = |name: &str| {
            value(name)
                .and_then(|text| text.parse().ok())
                .unwrap_or(-2_i64)
        };
        let kept = number(&local);
        let all = number(total);
        let why = match kept {
            -2 => continue,
            _ if is_on(configs, COPY_DISABLED) && kept != all => {
                return invalid(format!(
                    "When `{COPY_DISABLED}` is set to true, the `{local}` and `{total}` must be set to the identical \
                     value because there will be no more logs copied to the remote storage."
                ));
            }
            -1 if all >= 0 => format!("Value must not be -1 as {total} value is set as {all}."),
            _ if all >= 0 && kept > all => {
                format!("Value must not be more than {total} property value: {all}")
            }
            _ => continue,
        };
        return invalid(invalid_value(&local, &kept.to_string(), &why));
    }
    Ok(())
}
