//! Plans ACLs and passwords.

use std::collections::BTreeSet;
use std::num::NonZeroU32;

use chronik_access::opening_risk;
use chronik_client::ScramMechanism;
use chronik_controller::acl::{AclOperation, Permission};
use chronik_types::Principal;
use chronik_types::words::shell_word;

use super::Plan;
use super::lock_out::{LockOut, Rules, grants_administration};
use crate::change::Change;
use crate::spec::{Listed, Spec};
use crate::state::{Caller, State};

const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).expect("it is not zero");

impl Plan {
    pub(super) fn access(
        &mut self,
        spec: &Spec,
        state: &State,
        caller: &Caller,
        resets_passwords: bool,
    ) {
        let wanted = spec
            .accounts
            .values()
            .flat_map(|account| &account.value.acls);
        let mut added: Rules<'_> = wanted
            .filter(|(acl, _)| !state.acls.contains(acl))
            .collect();
        let mut removed = Rules::new();
        let mut unlisted = BTreeSet::new();
        for acl in &state.acls {
            match spec.accounts.get(&acl.principal) {
                Some(account) if !account.value.revokes(acl) || !spec.may_remove(acl) => {}
                Some(account) => removed.push((acl, &account.origin)),
                None => drop(unlisted.insert(&acl.principal)),
            }
        }
        self.note_names(
            "principals that are not listed, and keep their ACLs",
            unlisted.into_iter().cloned().collect(),
        );
        self.check_additions(&added, state);
        // The binary search works because `removed` is still in the order of `state.acls`.
        let kept = state.acls.iter().filter(|acl| {
            removed
                .binary_search_by(|(other, _)| other.cmp(acl))
                .is_err()
        });
        let after = Vec::from_iter(kept.chain(added.iter().map(|(acl, _)| *acl)));
        if !caller.is_super_user && added.len() + removed.len() > 0 {
            self.problems.extend(
                LockOut {
                    state,
                    caller,
                    added: &added,
                    removed: &removed,
                    after: &after,
                }
                .problem(spec),
            );
        }
        if caller.may_rely_on_open_access {
            self.risks
                .extend(opening_risk(removed.iter().map(|(acl, _)| *acl), &after));
        }
        // DENYs are added before ALLOWs and removed after them, so that an ALLOW is never in force without the DENY
        // that limits it. ACLs that allow altering the cluster are added before all others, because the first cluster
        // ACL can lock out every principal that has no ACL yet.
        added.sort_by_key(|(acl, _)| (!grants_administration(acl), acl.permission));
        removed.sort_by_key(|(acl, _)| acl.permission == Permission::Deny);
        self.changes.extend(
            added
                .into_iter()
                .map(|(acl, origin)| origin.with(Change::AddAcl(acl.clone()))),
        );
        self.passwords(spec, state, caller, resets_passwords);
        self.changes.extend(
            removed
                .into_iter()
                .map(|(acl, origin)| origin.with(Change::RemoveAcl(acl.clone()))),
        );
    }

    fn check_additions(&mut self, added: &Rules<'_>, state: &State) {
        if let Some((_, origin)) = added.first().filter(|_| state.lacks_authorizer) {
            self.problems.push(origin.message(
                "the cluster has no authorizer, so it takes no ACLs; set \
                authorizer.class.name on its nodes",
            ));
        }
        for (acl, origin) in added {
            if let Some(cause) = acl.why_unmatchable() {
                // An unknown principal type is only a note, because a Kafka plugin can supply principals of other
                // types.
                let findings = if acl.has_known_principal_type() {
                    &mut self.problems
                } else {
                    &mut self.notes
                };
                findings.push(origin.message(format!("this ACL matches no request: {cause}")));
            } else if acl.operation != AclOperation::All
                && !acl.resource_type.operations().contains(&acl.operation)
            {
                self.notes.push(origin.message(format!(
                    "Kafka defines no operation {} on a {}",
                    acl.operation, acl.resource_type
                )));
            }
        }
        self.problems.dedup();
        self.notes.dedup();
    }

    /// Plans the password changes. A new password replaces all of the user's credentials, so that the old password
    /// stops working for every mechanism.
    fn passwords(&mut self, spec: &Spec, state: &State, caller: &Caller, resets_passwords: bool) {
        let mut not_given = Vec::new();
        let mut not_tried = Vec::new();
        for (
            user,
            Listed {
                origin,
                value: account,
            },
        ) in spec.logins()
        {
            let stored = state.users.get(user).cloned().unwrap_or_default();
            let logins = state.logins.get(user).cloned().unwrap_or_default();
            let mut replaces = logins.values().any(|fits| !fits);
            if !stored.is_empty() && logins.is_empty() {
                match account.password {
                    Some(_) if resets_passwords => replaces = true,
                    Some(_) => not_tried.push(user.to_owned()),
                    None => not_given.push(user.to_owned()),
                }
            }
            // Detect a user whose creation was interrupted by an earlier run: only the first mechanism's credential
            // exists, and it matches the password. Such a user is treated as new.
            let is_half_created =
                stored.len() == 1 && logins.get(&ScramMechanism::ALL[0]) == Some(&true);
            let is_new = (stored.is_empty() || is_half_created) && account.mechanisms.is_empty();
            let is_due = |mechanism: &ScramMechanism| {
                if stored.contains_key(mechanism) {
                    replaces
                } else {
                    is_new || account.mechanisms.contains(mechanism)
                }
            };
            // Write the credentials that do not match the password last. If this run is interrupted, the next run then
            // still detects a mismatch and finishes the change.
            let (last, first): (Vec<_>, Vec<_>) = ScramMechanism::ALL
                .into_iter()
                .filter(is_due)
                .partition(|mechanism| logins.get(mechanism) == Some(&false));
            let iterations = |mechanism| {
                stored
                    .get(&mechanism)
                    .and_then(|count| NonZeroU32::new(count.unsigned_abs()))
            };
            let credentials: Vec<_> = first
                .into_iter()
                .chain(last)
                .map(|mechanism| (mechanism, iterations(mechanism).unwrap_or(ITERATIONS)))
                .collect();
            if replaces
                && caller.logs_in_with_password
                && caller.principal == Some(Principal::user(user))
            {
                self.problems.push(origin.message(format!(
                    "this would change the password of {user}, with which this command logs in; change it with \
                     `chronik user set-password {}` first", shell_word(user)
                )));
            }
            if !credentials.is_empty() {
                let user = user.to_owned();
                let password = account.password.clone();
                self.changes.push(origin.with(Change::SetPassword {
                    user,
                    password,
                    credentials,
                    replaces,
                }));
            }
        }
        self.note_names(
            "users whose passwords are not compared, because none is given",
            not_given,
        );
        self.note_names(
            "users whose passwords are not compared, because this listener takes no SCRAM login of \
                         theirs (--reset-passwords sets them)",
            not_tried,
        );
    }
}
