//! Compares passwords. A broker never returns a password, so the only way to test one is to log in with it.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use chronik_client::{ClientError, Sasl, SecurityError};

use super::{CONNECTIONS_MAX, Cluster, Error, concurrently};
use crate::spec::Spec;
use crate::state::State;

impl Cluster<'_> {
    pub(super) async fn try_logins(
        &self,
        spec: &Spec,
        state: &mut State,
        is_selected: &dyn Fn(&str) -> bool,
    ) -> Result<(), Error> {
        let disabled = RefCell::default();
        // Decide whether to fall back to a PLAIN login if SCRAM gives no result. That works only on Chronik, which
        // checks PLAIN passwords against SCRAM credentials. PLAIN transmits the password itself, so it is used only if
        // the caller already logs in with PLAIN.
        let may_use_plain = state.is_chronik
            && matches!(
                self.client.options().connection.security.sasl,
                Some(Sasl::Plain { .. })
            );
        let users = spec.logins().filter(|(user, _)| is_selected(user));
        let users = users.filter_map(|(user, account)| {
            Some((
                user,
                account.value.password.as_ref()?,
                state.users.get(user)?,
            ))
        });
        let logins = concurrently(CONNECTIONS_MAX, users, async |(user, password, stored)| {
            let mut results = BTreeMap::new();
            for &mechanism in stored.keys() {
                let is_valid = match self.password_check {
                    Some(check) => Some(check(user, mechanism, password).await),
                    None => {
                        let login = Sasl::Scram {
                            mechanism,
                            user: user.to_owned(),
                            password: password.clone(),
                            is_delegation_token: false,
                        };
                        self.log_in(login, &disabled).await?
                    }
                };
                results.extend(is_valid.map(|is_valid| (mechanism, is_valid)));
            }
            if results.is_empty() && may_use_plain {
                let is_valid = self
                    .log_in(
                        Sasl::Plain {
                            user: user.to_owned(),
                            password: password.clone(),
                        },
                        &disabled,
                    )
                    .await?;
                results.extend(stored.keys().next_back().copied().zip(is_valid));
            }
            Ok((user.to_owned(), results))
        });
        state.logins.extend(logins.await?);
        Ok(())
    }

    /// Returns whether the login succeeds. Returns `None` if the listener does not enable the mechanism, which is then
    /// added to `disabled`.
    async fn log_in(
        &self,
        login: Sasl,
        disabled: &RefCell<BTreeSet<&'static str>>,
    ) -> Result<Option<bool>, Error> {
        let options = self.client.options();
        let mechanism = login.mechanism();
        if options.connection.security.sasl.is_none() || disabled.borrow().contains(mechanism) {
            return Ok(None);
        }
        let client = self.client.with_login(login);
        let mut retry = self.client.retry();
        loop {
            match client.metadata(&[]).await {
                Ok(_) => return Ok(Some(true)),
                Err(ClientError::Security {
                    error: SecurityError::LoginRejected { .. },
                    ..
                }) => return Ok(Some(false)),
                Err(ClientError::Security {
                    error: SecurityError::MechanismNotEnabled { .. },
                    ..
                }) => {
                    disabled.borrow_mut().insert(mechanism);
                    return Ok(None);
                }
                Err(error) => retry.again(error).await?,
            }
        }
    }
}
