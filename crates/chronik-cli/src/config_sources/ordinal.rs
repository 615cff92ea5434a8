//! `chronik.node.id.from.hostname`: one configuration for all pods of a StatefulSet.
//!
//! The node ID equals the ordinal, so that an operator who removes node N removes pod N.

use chronik_config::name;
use chronik_settings::{Setting, Source};

use super::{RawSettings, kafka};

const NAME: &str = name::NODE_ID_FROM_HOSTNAME;

/// Adds `node.id`, and `chronik.join` for a node that is not a voter.
pub(super) fn apply(given: &mut RawSettings, host: &str) -> Result<(), String> {
    // An invalid value counts as false here, and is reported later with all other invalid settings.
    let is_true = |text: &str| {
        Setting::by_name(NAME).is_some_and(|row| row.normalize(text).as_deref() == Ok("true"))
    };
    let Some((_, source)) = get(given, NAME).filter(|(text, _)| is_true(text)) else {
        return Ok(());
    };
    if let Some((_, other)) = get(given, name::NODE_ID).or_else(|| get(given, "broker.id")) {
        return Err(format!(
            "{NAME} ({source}): node.id is also set ({other}); set only one of them"
        ));
    }
    let id = ordinal(host).ok_or_else(|| {
        format!(
            "{NAME} ({source}): the host name {host:?} does not end in -NUMBER, as chronik-0 does"
        )
    })?;
    let voters = get(given, name::VOTERS).map_or("", |(text, _)| text);
    let voters: Vec<_> = kafka::items(voters)
        .filter_map(|voter| voter.split_once('@'))
        .collect();
    let is_voter = voters.iter().any(|(voter, _)| voter.parse() == Ok(id));
    if !is_voter && !voters.is_empty() && get(given, name::JOIN).is_none() {
        let addresses: Vec<_> = voters.iter().map(|(_, address)| *address).collect();
        let join = addresses.join(",");
        given.push((name::JOIN.to_owned(), join, source));
    }
    given.push((name::NODE_ID.to_owned(), id.to_string(), source));
    Ok(())
}

fn get<'a>(given: &'a RawSettings, name: &str) -> Option<(&'a str, Source)> {
    let found = given.iter().filter(|(other, ..)| other == name);
    let found = found.max_by_key(|(.., source)| *source);
    found.map(|(_, value, source)| (value.as_str(), *source))
}

/// Returns the number after the last hyphen in the host name's first label.
fn ordinal(host: &str) -> Option<i32> {
    let (_, digits) = host.split('.').next()?.rsplit_once('-')?;
    let is_number = digits.bytes().all(|byte| byte.is_ascii_digit());
    digits.parse().ok().filter(|_| is_number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn added(host: &str, settings: &[(&str, &str)]) -> Result<Vec<String>, String> {
        let setting =
            |(name, value): &(&str, &str)| (name.to_string(), value.to_string(), Source::File);
        let mut given: RawSettings = settings.iter().map(setting).collect();
        apply(&mut given, host)?;
        let added = given.into_iter().skip(settings.len());
        Ok(added
            .map(|(name, value, _)| format!("{name}={value}"))
            .collect())
    }

    #[test]
    fn a_voter_gets_its_ordinal_and_any_other_node_also_joins_the_voters() {
        let settings = [(NAME, "True"), ("chronik.voters", "0@a:1, 1@b:1")];
        let of = |host| added(host, &settings).unwrap();
        assert_eq!(of("log-7-1.pods-9.svc"), ["node.id=1"]);
        assert_eq!(of("log-12"), ["chronik.join=a:1,b:1", "node.id=12"]);
        assert_eq!(added("log-1", &[(NAME, "false")]), Ok(Vec::new()));
    }

    #[test]
    fn a_host_name_without_an_ordinal_and_a_second_id_are_refused() {
        for host in [
            "log",
            "log-",
            "log-a1",
            "log-+1",
            "log.pods-1",
            "log-9999999999",
        ] {
            let error = added(host, &[(NAME, "true")]).unwrap_err();
            assert!(error.contains("does not end in -NUMBER"), "{host}");
        }
        let error = added("log-1", &[(NAME, "true"), ("node.id", "1")]).unwrap_err();
        assert!(error.contains("set only one"), "{error}");
    }
}
