//! Gives a new group the settings that a worker's user expects, and says where the group differs from them.

use chronik_client::{Client, ConfigChange, ConfigSource, ConfigTarget};
use chronik_config::name::{SHARE_AUTO_OFFSET_RESET, SHARE_ORDER};
use chronik_types::ErrorCode;
use chronik_types::words::shell_word;

use crate::consume::share::explain_to_member;
use crate::output::note;
use crate::{Outcome, cluster, failure};

/// A new group gets key order, unless it has a value of its own for that. An existing group is not changed.
pub(super) async fn prepare(client: &Client, group: &str, from_beginning: bool) -> Outcome {
    let is_new = match client.describe_group(group).await {
        Ok(described) if described.state == "Dead" => true,
        Ok(described) if described.is_share_group() => false,
        Ok(_) => {
            return Err(failure(format!(
                "group {group} exists and is not a share group; use another name"
            )));
        }
        Err(error) => return Err(explain_to_member(error, group)),
    };
    let target = ConfigTarget::Group(group.to_owned());
    let set = format!("chronik config set --group {}", shell_word(group));
    // The usual rights of a consumer include neither reading nor changing the group's settings.
    let settings = match client.describe_configs(&target).await {
        Err(error) if error.code() == Some(ErrorCode::GroupAuthorizationFailed) => None,
        settings => Some(settings.map_err(cluster::explain)?),
    };
    let Some(settings) = settings else {
        if is_new {
            note(&format!(
                "chronik: warning: this user may not read the settings of the new group {group}. Unless they are \
                 changed, it skips the existing records and keeps no order of keys. An administrator changes that with \
                 `{set} {SHARE_ORDER}=key {SHARE_AUTO_OFFSET_RESET}=earliest`"
            ));
        }
        return refuse_unapplied(is_new && from_beginning, &set);
    };
    let setting = |name: &str| settings.iter().find(|entry| entry.name == name);
    let is = |name, value: &str| {
        setting(name).is_some_and(|entry| entry.value.as_deref() == Some(value))
    };
    let has_order = is(SHARE_ORDER, "key");
    let may_order = setting(SHARE_ORDER).is_some_and(|entry| entry.source != ConfigSource::Group);
    let needs_earliest = from_beginning && !is(SHARE_AUTO_OFFSET_RESET, "earliest");
    let changes = [
        (may_order, SHARE_ORDER, "key"),
        (needs_earliest, SHARE_AUTO_OFFSET_RESET, "earliest"),
    ];
    let changes = changes
        .into_iter()
        .filter(|(is_needed, ..)| is_new && *is_needed);
    let changes: Vec<_> = changes
        .map(|(_, name, value)| ConfigChange::Set(name.to_owned(), value.to_owned()))
        .collect();
    let is_changed = !changes.is_empty()
        && match client.alter_configs(&target, &changes).await {
            Ok(()) => true,
            Err(error) if error.code() == Some(ErrorCode::GroupAuthorizationFailed) => false,
            Err(error) => return Err(cluster::explain(error)),
        };
    refuse_unapplied(is_new && needs_earliest && !is_changed, &set)?;
    if may_order && !has_order && !is_changed {
        note(&format!(
            "note: group {group} keeps no order of keys; `{set} {SHARE_ORDER}=key` turns that on"
        ));
    }
    if is_new && !from_beginning && is(SHARE_AUTO_OFFSET_RESET, "latest") {
        note(&format!(
            "note: the new group {group} starts at the latest offset; `chronik group reset-offsets` moves it"
        ));
    }
    Ok(())
}

/// Fails if `--from-beginning` would have no effect, because the group would then skip jobs.
fn refuse_unapplied(is_unapplied: bool, set: &str) -> Outcome {
    if is_unapplied {
        return Err(failure(format!(
            "--from-beginning needs the DescribeConfigs and AlterConfigs permissions on the group. Leave it out, \
             and have an administrator run `{set} {SHARE_AUTO_OFFSET_RESET}=earliest`"
        )));
    }
    Ok(())
}
