//! The profile with which the administrator's commands reach a generated cluster.

use std::path::Path;

use chronik_types::words::shell_word;

use super::ADMIN_PASSWORD;
use crate::connection::profiles::Profiles;
use crate::connection::settings::{self, Settings};
use crate::{Failure, Outcome, tls, usage};

/// Whether the profile trusts the CA in `dir`, which is an absolute path.
fn belongs_to(profile: &Settings, dir: &Path) -> bool {
    profile
        .get(settings::CA)
        .is_some_and(|path| Path::new(path) == dir.join(tls::CA))
}

/// Fails if a profile of this name leads to another cluster.
pub(crate) fn check_name(name: &str, dir: &Path) -> Outcome {
    match Profiles::load()?.profiles.get(name) {
        Some(profile) if !belongs_to(profile, dir) => Err(usage(format!(
            "the profile {name} exists, and does not use the CA in {}; choose another --name, or run `chronik profile \
             delete {}`",
            dir.display(),
            shell_word(name)
        ))),
        Some(_) | None => Ok(()),
    }
}

/// Creates the profile unless it exists. It becomes the default profile only if there is none, so that no later command
/// goes to an unexpected cluster. Returns whether it is the default.
pub(crate) fn create(name: &str, dir: &Path, bootstrap: &[String]) -> Result<bool, Failure> {
    let mut file = Profiles::load()?;
    file.profiles.entry(name.to_owned()).or_insert_with(|| {
        let mut profile = Settings::default();
        profile.set(settings::BOOTSTRAP, &bootstrap.join(","));
        profile.set(settings::CA, &dir.join(tls::CA).to_string_lossy());
        profile.set(settings::USERNAME, "admin");
        // Without the file, commands prompt for the password.
        if dir.join(ADMIN_PASSWORD).exists() {
            profile.set(
                settings::PASSWORD_FILE,
                &dir.join(ADMIN_PASSWORD).to_string_lossy(),
            );
        }
        profile
    });
    let is_default = file.default.get_or_insert_with(|| name.to_owned()) == name;
    file.save()?;
    Ok(is_default)
}

/// Adds a bootstrap server to every profile of the cluster in `dir`.
pub(crate) fn add_bootstrap_server(dir: &Path, address: &str) -> Outcome {
    let mut file = Profiles::load()?;
    let mut is_changed = false;
    for profile in file
        .profiles
        .values_mut()
        .filter(|profile| belongs_to(profile, dir))
    {
        let mut addresses = profile.addresses();
        if !addresses.iter().any(|known| known == address) {
            addresses.push(address.to_owned());
            profile.set(settings::BOOTSTRAP, &addresses.join(","));
            is_changed = true;
        }
    }
    if is_changed { file.save() } else { Ok(()) }
}
