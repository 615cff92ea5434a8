//! The I/O around a plan: reads a cluster's state, validates the changes with the cluster, applies them and reads them
//! back.

mod check;
mod execute;
mod logins;
mod read;
mod registry;

use chronik_client::{Client, ClientError, ScramMechanism, Secret};
use chronik_controller::registry_topic;
use chronik_io::task::LocalBoxFuture;
use chronik_registry_client::{Registry, RegistryError};
use chronik_types::TopicName;
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::export::{Export, Part};
use crate::plan::Plan;
use crate::spec::Spec;
use crate::state::Caller;

/// The maximum number of requests in flight on the client's connection.
const REQUESTS_MAX: usize = 64;
/// The maximum number of concurrent calls that each open their own connection.
const CONNECTIONS_MAX: usize = 8;

/// Checks whether a user's stored credential matches a password.
pub type PasswordCheck<'a> =
    &'a dyn Fn(&str, ScramMechanism, &Secret) -> LocalBoxFuture<'static, bool>;

/// A Chronik or Kafka cluster, accessed with the rights of one caller.
pub struct Cluster<'a> {
    pub client: Client,
    pub registry: Option<Registry>,
    pub caller: Caller,
    /// If this is `None`, a password is checked by logging in with it.
    pub password_check: Option<PasswordCheck<'a>>,
}

/// What a plan is made for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The plan is only shown, so the caller needs neither passwords nor the right to change anything.
    Diff,
    /// The plan will be applied. With `resets_passwords`, a password that cannot be compared is set anyway.
    Apply { resets_passwords: bool },
}

/// Why a run has ended early.
#[derive(Debug)]
pub enum Error {
    /// The files cannot be applied as they are. The strings are the reasons.
    Refused(Vec<String>),
    /// The run failed, but a later run may succeed.
    Failed(String),
    Client(ClientError),
    Registry(RegistryError),
}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        Self::Client(error)
    }
}

impl From<RegistryError> for Error {
    fn from(error: RegistryError) -> Self {
        Self::Registry(error)
    }
}

type Call<'a, T> = LocalBoxFuture<'a, Result<T, Error>>;

impl Cluster<'_> {
    /// Computes and validates the plan, including its risks. It does not change the cluster.
    pub fn plan<'a>(&'a self, spec: &'a Spec, purpose: Purpose) -> Call<'a, Plan> {
        Box::pin(async move {
            let state = self.read_listed(spec, &|_| true).await?;
            // For a diff, treat the caller as a super user to skip the lock-out checks, because a different user may
            // apply the changes.
            let unaffected = Caller {
                is_super_user: true,
                may_rely_on_open_access: self.caller.may_rely_on_open_access,
                ..Caller::default()
            };
            let mut plan = match purpose {
                Purpose::Diff => Plan::new(spec, &state, &unaffected, false),
                Purpose::Apply { resets_passwords } => {
                    Plan::new(spec, &state, &self.caller, resets_passwords)
                }
            };
            self.check(spec, &mut plan, purpose).await?;
            self.preview(&mut plan, &state).await?;
            Ok(plan)
        })
    }

    /// Applies the plan, and returns once the state that the cluster reports matches the files.
    pub fn apply<'a>(&'a self, spec: &'a Spec, plan: &'a Plan) -> Call<'a, ()> {
        assert!(
            plan.problems.is_empty(),
            "a refused plan does not leave this crate"
        );
        Box::pin(async move {
            if plan.changes.is_empty() {
                return Ok(());
            }
            self.execute(plan).await?;
            self.read_back(spec, plan).await
        })
    }

    /// Lists how the cluster differs from the files, without checking whether it would accept the changes.
    pub fn drift<'a>(&'a self, spec: &'a Spec) -> Call<'a, Vec<String>> {
        Box::pin(async move {
            let state = self.read_listed(spec, &|_| true).await?;
            Ok(Plan::new(spec, &state, &self.caller, false).lines())
        })
    }

    /// Whether the cluster has no user topics. Also returns `false` if ACLs may hide a topic from the caller.
    pub async fn is_empty(&self) -> Result<bool, Error> {
        let Ok(mut names) = self.client.stored_topics().await else {
            return Ok(false);
        };
        names.extend(self.client.all_topics().await?.into_keys());
        Ok(names.iter().all(|name| {
            name == registry_topic::TOPIC
                || TopicName::new(name).is_ok_and(|name| name.is_internal())
        }))
    }

    pub fn export<'a>(&'a self, parts: &'a [Part]) -> Call<'a, Export> {
        Box::pin(async move { Ok(Export::new(&self.read_all(parts).await?)) })
    }
}

/// Runs `call` on the items, `limit` at a time, and returns the results in order. The first error cancels the other
/// calls.
async fn concurrently<I, T>(
    limit: usize,
    items: impl IntoIterator<Item = I>,
    call: impl AsyncFn(I) -> Result<T, Error>,
) -> Result<Vec<T>, Error> {
    let calls = items
        .into_iter()
        .map(|item| -> Call<'_, T> { Box::pin(call(item)) });
    stream::iter(calls).buffered(limit).try_collect().await
}
