//! Refuses the new users and ACLs that a broker would store, but that would not apply to the intended client.
//!
//! Existing ones are not checked, so that they can still be changed and deleted.

use chronik_controller::acl::{Acl, AclOperation};
use chronik_types::Principal;

/// Parses `TYPE:NAME`. A name without a colon is a user name.
pub fn parse_principal(text: &str) -> Result<Principal, String> {
    let principal = Principal::parse(text).unwrap_or_else(|| Principal::user(text));
    let kind = principal.principal_type();
    let name = principal.name();
    match ["User", "Group", "Oidc"]
        .into_iter()
        .find(|known| known.eq_ignore_ascii_case(kind))
    {
        _ if kind.is_empty() || name.is_empty() => Err("expected User:NAME".to_owned()),
        Some(known) if known != kind => {
            Err(format!("the type is case-sensitive: write {known}:{name}"))
        }
        _ => Ok(principal),
    }
}

/// Checks the name of a user that is about to be created.
pub fn check_new_user(name: &str) -> Result<(), String> {
    check_blanks(name)?;
    match name {
        "*" | "ANONYMOUS" => Err(format!(
            "User:{name} has another meaning in ACLs; choose another name"
        )),
        _ if name.starts_with("User:") => Err("write the name without User:".to_owned()),
        _ => Ok(()),
    }
}

/// Checks an ACL that is about to be added. A principal of an unknown type passes, because a plugin of Apache Kafka may
/// produce it.
pub fn check_new_acl(acl: &Acl) -> Result<(), String> {
    let principal = parse_principal(&acl.principal)?;
    [principal.principal_type(), principal.name(), &acl.name]
        .into_iter()
        .try_for_each(check_blanks)?;
    let operation = acl.operation;
    let kind = acl.resource_type;
    if operation != AclOperation::All && !kind.operations().contains(&operation) {
        return Err(format!("{operation} does not apply to a {kind}"));
    }
    match acl.why_unmatchable() {
        Some(cause) if acl.has_known_principal_type() => Err(format!(
            "the ACL of {principal} on {} could match no request: {cause}",
            acl.name
        )),
        Some(_) | None => Ok(()),
    }
}

fn check_blanks(name: &str) -> Result<(), String> {
    if name.trim() == name && !name.contains(char::is_control) {
        Ok(())
    } else {
        Err(format!(
            "{name:?} begins or ends with a space, or has a control character"
        ))
    }
}
