//! `chronik start --apply`: the files are read before the node starts, and applied by a client inside it.
//!
//! A node cannot prompt an operator, so it refuses the whole plan if any change needs a confirmation.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use chronik_apply::{Caller, Cluster, DevelopmentNode, Error, Purpose, Spec};
use chronik_client::{Client, ClientOptions, ScramMechanism, Secret, address_of, node_transport};
use chronik_io::task::{BoxFuture, LocalBoxFuture};
use chronik_registry_client::Registry;
use chronik_settings::NodeConfig;
use chronik_settings::startup_topics::APPLY;
use chronik_types::NodeId;

use super::{checked_plan, explain, files};
use crate::Failure;

/// How long a failure that may pass is retried.
const PATIENCE: Duration = Duration::from_secs(600);
const PAUSE_MAX: Duration = Duration::from_secs(15);

/// The node that applies the files, with the rights of a super user.
pub trait OwnNode: Send + Sync {
    /// Has a node serve a Kafka request. The error is the reason why there is no response.
    fn send(&self, to: NodeId, request: Bytes) -> BoxFuture<'static, Result<Bytes, String>>;
    /// The built-in schema registry, if it is in use.
    fn registry(&self) -> Option<Registry>;
    /// Whether a user's credential has this password. `mechanism` is Kafka's number.
    fn has_password(&self, user: &str, mechanism: i8, password: &str) -> BoxFuture<'static, bool>;
    /// Logs a change that was made, or a note.
    fn log(&self, line: &str);
    /// Logs a failure that is retried.
    fn log_retry(&self, cause: &str);
}

/// The content of `chronik.apply`.
pub struct StartupFiles {
    spec: Spec,
    node_id: NodeId,
    has_open_access: bool,
    /// Whether a failure stops the node, which is so if its data is temporary.
    pub are_required: bool,
}

impl StartupFiles {
    pub(crate) fn read(
        config: &NodeConfig,
        is_for_development: bool,
        are_required: bool,
    ) -> Result<Option<Self>, Failure> {
        let path = config.text(APPLY.name);
        if path.is_empty() {
            return Ok(None);
        }
        let mut spec = files::read([&PathBuf::from(path)])?;
        if is_for_development && config.voters.len() <= 1 && config.join.is_empty() {
            spec.fit_to(DevelopmentNode {
                has_logins: !config.sasl.listeners.is_empty(),
                has_authorizer: config.authorizer.is_some(),
                has_registry: config.registry.is_some(),
                has_backup: config.remote_url.is_some(),
                has_tables: config.table_url.is_some(),
            });
        }
        let missing = files::load_passwords(&mut spec, None)?;
        if !missing.is_empty() {
            return Err(explain(Error::Refused(missing)));
        }
        Ok(Some(Self {
            spec,
            node_id: config.node_id,
            has_open_access: config
                .authorizer
                .as_ref()
                .is_some_and(|authorizer| authorizer.allow_everyone_if_no_acl_found),
            are_required,
        }))
    }

    /// Returns the number of changes, or why the files are not applied.
    pub fn apply(&self, node: Arc<dyn OwnNode>) -> LocalBoxFuture<'_, Result<usize, String>> {
        Box::pin(async move {
            let (began, mut pause) = (Instant::now(), Duration::from_millis(250));
            loop {
                match self.attempt(&node).await {
                    Ok(changes) => return Ok(changes),
                    Err(error)
                        if matches!(error, Error::Refused(_)) || began.elapsed() > PATIENCE =>
                    {
                        return Err(explain(error).message);
                    }
                    Err(error) => node.log_retry(&explain(error).message),
                }
                tokio::time::sleep(pause).await;
                pause = PAUSE_MAX.min(pause * 2);
            }
        })
    }

    async fn attempt(&self, node: &Arc<dyn OwnNode>) -> Result<usize, Error> {
        let (mut options, sender) = (ClientOptions::default(), Arc::clone(node));
        options.connection.transport =
            Some(node_transport(move |to, request| sender.send(to, request)));
        let password_check = |user: &str,
                              mechanism: ScramMechanism,
                              password: &Secret|
         -> LocalBoxFuture<'static, bool> {
            node.has_password(user, mechanism as i8, password.expose())
        };
        let cluster = Cluster {
            client: Client::connect_with(&[address_of(self.node_id)], options).await?,
            registry: node.registry(),
            caller: Caller {
                is_super_user: true,
                may_rely_on_open_access: self.has_open_access,
                ..Caller::default()
            },
            password_check: Some(&password_check),
        };
        let mut plan = checked_plan(
            &cluster,
            &self.spec,
            Purpose::Apply {
                resets_passwords: false,
            },
        )
        .await?;
        if plan.risks_may_pass {
            return Err(Error::Failed(plan.risks.join("; ")));
        }
        if !plan.risks.is_empty() {
            plan.risks
                .push("this needs a confirmation, which `chronik apply` asks for".to_owned());
            return Err(Error::Refused(plan.risks));
        }
        cluster.apply(&self.spec, &plan).await?;
        let changes = plan.summaries();
        for line in changes.iter().map(ToString::to_string).chain(plan.notes) {
            node.log(&line);
        }
        Ok(changes.len())
    }
}
