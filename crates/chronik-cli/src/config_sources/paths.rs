//! Expands the paths that no shell has expanded: paths in files, in environment variables and after `--flag=`.
//!
//! If a data directory already exists under the unexpanded name, the node keeps using it. Otherwise the node would
//! start with an empty directory and ignore its existing data.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use chronik_config::name;
use chronik_config::name::PATHS_RELATIVE_TO_FILE;
use chronik_settings::{Kind, Setting};
use chronik_types::CollectBTree;

use super::RawSettings;

fn is_path(setting: &str) -> bool {
    Setting::find(setting).is_some_and(|row| row.kind == Kind::Path)
}

/// Makes the relative paths among the settings of `file` start at its directory, if the file asks for that.
pub(super) fn resolve_against_file(given: &mut RawSettings, file: &Path) -> Result<(), String> {
    let is_wanted = |name: &str, value: &str| {
        name == PATHS_RELATIVE_TO_FILE && value.trim().eq_ignore_ascii_case("true")
    };
    if !given.iter().any(|(name, value, _)| is_wanted(name, value)) {
        return Ok(());
    }
    let file = std::path::absolute(file).map_err(|error| format!("{}: {error}", file.display()))?;
    for (name, value, _) in given {
        if is_path(name) && !value.trim().is_empty() && !value.trim().starts_with(['~', '$']) {
            *value = file
                .with_file_name(value.trim())
                .to_string_lossy()
                .into_owned();
        }
    }
    Ok(())
}

/// Replaces the effective value of every path setting with its expanded path.
pub(super) fn expand_all(
    given: &mut RawSettings,
    warnings: &mut Vec<String>,
) -> Result<(), String> {
    let names = given.iter().map(|(name, ..)| name.clone());
    for setting in names
        .filter(|name| is_path(name))
        .collect_btree::<BTreeSet<_>>()
    {
        let values = given.iter_mut().filter(|(name, ..)| *name == setting);
        let Some((name, value, source)) = values.max_by_key(|(.., source)| *source) else {
            continue;
        };
        let is_data_dir = name.as_str() == name::LOG_DIRS;
        let meant = if is_data_dir {
            only_directory(value).and_then(expand)
        } else {
            expand(value)
        };
        let literal = Path::new(value.as_str());
        if meant.as_deref().is_ok_and(|meant| meant == literal) {
            continue;
        }
        if is_data_dir && literal.join("meta.properties").exists() {
            warnings.push(format!(
                "log.dirs: {value:?} is taken literally, because a data directory of that name exists; move the data \
                 to a plain path"
            ));
            continue;
        }
        let meant = meant.map_err(|why| format!("{name} ({source}): {value:?}: {why}"))?;
        *value = meant.to_string_lossy().into_owned();
    }
    Ok(())
}

/// Returns the only entry of `log.dirs`, which is a list in Kafka.
fn only_directory(list: &str) -> Result<&str, String> {
    let mut directories = super::kafka::items(list);
    match (directories.next(), directories.next()) {
        (Some(only), None) => Ok(only),
        (None, _) => Err("must name a directory".to_owned()),
        _ => Err(
            "multiple log directories (JBOD) are not supported: a node has one data directory"
                .to_owned(),
        ),
    }
}

/// Replaces a leading `~` with the home directory.
pub(super) fn expand(path: &str) -> Result<PathBuf, String> {
    if path.starts_with('$') || path.contains("${") {
        return Err("variables in a path are not expanded; write the full path".to_owned());
    }
    let Some(rest) = path.strip_prefix('~') else {
        return Ok(path.into());
    };
    if !rest.is_empty() && !rest.starts_with('/') {
        return Err("~USER is not expanded; write the full path".to_owned());
    }
    let home = std::env::home_dir().filter(|home| home.is_absolute() && home.to_str().is_some());
    let home = home.ok_or("~ needs an absolute UTF-8 path in HOME; write the full path")?;
    Ok(home.join(rest.trim_start_matches('/')))
}
