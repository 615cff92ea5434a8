//! `chronik start --apply`: a client inside the node applies the changes in the files (decision 0056).
//!
//! A node cannot prompt an operator, so it refuses the whole plan if any change needs a confirmation.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use chronik_apply::{
    Caller, Cluster, DevelopmentNode, Error, PasswordCheck, PasswordSource, Purpose, Spec,
};
use chronik_client::{Client, ClientOptions, ScramMechanism, Secret, address_of, node_transport};
use chronik_config::name::APPLY;
use chronik_controller::MetadataImage;
use chronik_controller::applied_files::{AppliedFiles, Items};
use chronik_io::task::{BoxFuture, LocalBoxFuture};
use chronik_registry_client::Registry;
use chronik_settings::NodeConfig;
use chronik_types::{AnyError, NodeId};

use super::{checked_plan, explain, files};
use crate::Failure;

/// How long a transient failure is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(600);
const PAUSE_MAX: Duration = Duration::from_secs(15);
/// How often the metadata is polled while waiting for an upgrade or a restore that must finish before the files are
/// applied.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const STORE_WAIT_MAX: Duration = Duration::from_secs(20);
const RECHECK_PAUSE_MIN: Duration = Duration::from_secs(5);

/// The interface to the local node, through which the files are applied with the rights of a super user.
pub trait OwnNode: Send + Sync {
    /// Sends a Kafka request to a node. The error explains why there is no response.
    fn send(&self, to: NodeId, request: Bytes) -> BoxFuture<'static, Result<Bytes, AnyError>>;
    /// The built-in schema registry, if it is in use.
    fn registry(&self) -> Option<Registry>;
    /// Whether a user's credential has this password. `mechanism` is Kafka's code for the SCRAM mechanism.
    fn has_password(&self, user: &str, mechanism: i8, password: &str) -> BoxFuture<'static, bool>;
    /// Returns metadata that includes every committed change, or `None` if no controller can confirm that.
    fn current_image(&self) -> BoxFuture<'_, Option<Arc<MetadataImage>>>;

    /// The metadata of the other clusters that have a backup in the node's store.
    fn other_backups(&self) -> BoxFuture<'_, Result<Vec<MetadataImage>, AnyError>>;

    /// Logs why applying the files is postponed, and lets the node become ready in the meantime.
    fn postpone(&self, cause: &str);

    /// Logs a change that was made, or a note.
    fn log(&self, line: &str);
    /// Logs a failure that is retried.
    fn log_retry(&self, cause: &str);
}

/// The files of `chronik.apply`.
pub struct StartupFiles {
    path: PathBuf,
    development: Option<DevelopmentNode>,
    /// The contents of the files as read before the node started, or the reason why they are invalid.
    spec: Result<Spec, String>,
    node_id: NodeId,
    has_open_access: bool,
    has_data: bool,
    is_alone: bool,
    /// Whether a failure to apply the files stops the node. This is the case if the node's data is temporary.
    pub are_required: bool,
}

/// The result of applying the files at startup.
pub struct AppliedAtStart {
    /// The number of changes that were made.
    pub changes: usize,
    /// The differences between the files and the cluster that were left unchanged.
    pub drift: Vec<String>,
}

fn read(path: &PathBuf, development: Option<DevelopmentNode>) -> Result<Spec, Failure> {
    let mut spec = files::read([path])?;
    if let Some(node) = development {
        spec.fit_to(node);
    }
    match files::load_passwords(&mut spec, None)? {
        missing if missing.is_empty() => Ok(spec),
        missing => Err(explain(Error::Refused(missing))),
    }
}

/// Whether the files or one of their passwords come from a pipe. A pipe must not be opened again, because that would
/// wait forever for a writer.
fn has_pipe(path: &PathBuf) -> bool {
    let is_pipe = |path: &PathBuf| {
        path.metadata()
            .is_ok_and(|found| !found.is_file() && !found.is_dir())
    };
    let has_pipe = Cell::new(is_pipe(path));
    if !has_pipe.get()
        && let Ok(mut spec) = files::read([path])
    {
        spec.load_passwords(|_, source| {
            has_pipe.update(|found| {
                found || matches!(source, Some(PasswordSource::File(file)) if is_pipe(file))
            });
            Ok(None)
        });
    }
    has_pipe.get()
}

impl StartupFiles {
    pub(crate) fn check(config: &NodeConfig) -> Result<(), Failure> {
        match config.text(APPLY) {
            "" => Ok(()),
            path => read(&path.into(), None).map(drop),
        }
    }

    /// Reads the files, if any are configured. Invalid files prevent the node from starting in two cases only:
    /// `are_required` is set, or the node has no data on its disk and no peers or backup to get data from.
    pub(crate) fn of(
        config: &NodeConfig,
        is_for_development: bool,
        are_required: bool,
    ) -> Result<Option<Self>, Failure> {
        let path = match config.text(APPLY) {
            "" => return Ok(None),
            path => PathBuf::from(path),
        };
        let is_alone = config.voters.len() <= 1 && config.join.is_empty();
        let has_data = config
            .data_dir
            .join("meta.properties")
            .try_exists()
            .unwrap_or(true);
        let development = (is_for_development && is_alone).then_some(DevelopmentNode {
            has_logins: !config.sasl.listeners.is_empty(),
            has_authorizer: config.authorizer.is_some(),
            has_registry: config.registry.is_some(),
            has_backup: config.remote_url.is_some(),
            has_tables: config.table_url.is_some(),
        });
        let spec = match read(&path, development) {
            Err(invalid)
                if are_required || (!has_data && is_alone && config.remote_url.is_none()) =>
            {
                return Err(invalid);
            }
            spec => spec.map_err(|invalid| invalid.message),
        };
        Ok(Some(Self {
            path,
            development,
            spec,
            node_id: config.node_id,
            has_open_access: config
                .authorizer
                .as_ref()
                .is_some_and(|authorizer| authorizer.allow_everyone_if_no_acl_found),
            has_data,
            is_alone,
            are_required,
        }))
    }

    /// Applies the files, and retries transient failures. The error explains why they were not applied.
    pub fn apply(
        &self,
        node: Arc<dyn OwnNode>,
    ) -> LocalBoxFuture<'_, Result<AppliedAtStart, String>> {
        Box::pin(async move {
            let spec = self.spec.as_ref()?;
            let mode = self.wait_until_applicable(&*node, spec).await;
            let began = Instant::now();
            let mut pause = Duration::from_millis(250);
            loop {
                match self.attempt(&node, spec, mode).await {
                    Ok(applied) => return Ok(applied),
                    Err(error)
                        if matches!(error, Error::Refused(_))
                            || began.elapsed() > RETRY_TIMEOUT =>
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

    /// Compares the files with the cluster repeatedly, and returns once an operator has made them match. The pause
    /// between comparisons grows with the time that a comparison takes.
    pub fn until_matching(&self, node: Arc<dyn OwnNode>) -> LocalBoxFuture<'_, ()> {
        Box::pin(async move {
            let mut spent = Duration::ZERO;
            loop {
                tokio::time::sleep((spent * 20).clamp(RECHECK_PAUSE_MIN, RETRY_TIMEOUT)).await;
                let began = Instant::now();
                let spec = if has_pipe(&self.path) {
                    self.spec.clone().ok()
                } else {
                    read(&self.path, self.development).ok()
                };
                if let Some(spec) = spec
                    && self
                        .attempt(&node, &spec, Mode::Compare)
                        .await
                        .is_ok_and(|found| found.drift.is_empty())
                {
                    return;
                }
                spent = began.elapsed();
            }
        })
    }

    /// Waits until any backup that conflicts with the files has been restored.
    async fn wait_until_applicable(&self, node: &dyn OwnNode, spec: &Spec) -> Mode {
        let mut is_unrecorded = false;
        let mut logged = None;
        let mut awaited = None;
        let mut items = Items::new();
        loop {
            if let Some(image) = node.current_image().await {
                let recorded = AppliedFiles(&image);
                is_unrecorded |= recorded.are_unrecorded(self.has_data.then_some(self.node_id))
                    || (self.has_data && !recorded.exist() && spec.overlaps(&image));
                let mut obstacle = None;
                if !recorded.exist() && !is_unrecorded && !self.are_required {
                    if awaited.is_none() {
                        match backup_to_restore(node, spec).await {
                            Ok(found) => awaited = found,
                            Err(cause) => {
                                obstacle = Some(format!(
                                    "cannot tell whether the store has a backup to restore first: {cause}; `chronik \
                                     apply` applies the files anyway"
                                ))
                            }
                        }
                    }
                    obstacle = obstacle.or_else(|| awaited.clone());
                    if obstacle.is_some() && items.is_empty() {
                        items = spec.items(&recorded.salt()).await;
                    }
                    obstacle.take_if(|_| recorded.has_any(&items));
                }
                if recorded.are_being_restored() {
                    obstacle = Some(
                        "a restore has not finished; if it has failed, run it again".to_owned(),
                    );
                }
                match obstacle {
                    None if is_unrecorded => return Mode::Adopt,
                    None if self.is_alone && !self.has_data && logged.is_none() => {
                        return Mode::Initialize;
                    }
                    None => return Mode::Update,
                    Some(cause) if logged != Some(awaited.is_some()) => {
                        node.postpone(&cause);
                        logged = Some(awaited.is_some());
                    }
                    Some(_) => {}
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn connect<'a>(
        &self,
        node: &Arc<dyn OwnNode>,
        password_check: PasswordCheck<'a>,
    ) -> Result<Cluster<'a>, Error> {
        let mut options = ClientOptions::default();
        let sender = Arc::clone(node);
        options.connection.transport =
            Some(node_transport(move |to, request| sender.send(to, request)));
        Ok(Cluster {
            client: Client::connect_with(&[address_of(self.node_id)], options).await?,
            registry: node.registry(),
            caller: Caller {
                is_super_user: true,
                may_rely_on_open_access: self.has_open_access,
                ..Caller::default()
            },
            password_check: Some(password_check),
        })
    }

    async fn attempt(
        &self,
        node: &Arc<dyn OwnNode>,
        spec: &Spec,
        mode: Mode,
    ) -> Result<AppliedAtStart, Error> {
        let password_check = |user: &str,
                              mechanism: ScramMechanism,
                              password: &Secret|
         -> LocalBoxFuture<'static, bool> {
            node.has_password(user, mechanism as i8, password.expose())
        };
        let cluster = self.connect(node, &password_check).await?;
        if mode == Mode::Compare {
            let drift = cluster.drift(spec).await?;
            if !drift.is_empty() {
                return Ok(AppliedAtStart { changes: 0, drift });
            }
        }
        let image = node
            .current_image()
            .await
            .ok_or_else(|| Error::Failed("no controller responds".to_owned()))?;
        let items = spec.items(&AppliedFiles(&image).salt()).await;
        let changed = match mode {
            Mode::Initialize | Mode::Update => AppliedFiles(&image).changes(self.node_id, &items),
            Mode::Adopt | Mode::Compare => BTreeSet::new(),
        };
        let mut changes = 0;
        if !changed.is_empty() {
            changes = change(&**node, &cluster, &spec.limited_to(&changed), mode).await?;
        }
        cluster
            .client
            .record_applied_files(Some(self.node_id), items)
            .await?;
        Ok(AppliedAtStart {
            changes,
            drift: cluster.drift(spec).await?,
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// The first start of a single node. It has no data to lose, so risky changes need no confirmation.
    Initialize,
    Update,
    /// The files may have been applied earlier without being recorded, so they are recorded now but not applied.
    Adopt,
    /// The files are not applied, and are recorded only if the cluster already matches them.
    Compare,
}

/// Plans and applies the changes, and returns how many there were.
async fn change(
    node: &dyn OwnNode,
    cluster: &Cluster<'_>,
    spec: &Spec,
    mode: Mode,
) -> Result<usize, Error> {
    let mut plan = checked_plan(
        cluster,
        spec,
        Purpose::Apply {
            resets_passwords: false,
        },
    )
    .await?;
    if plan.risks_may_pass {
        return Err(Error::Failed(plan.risks.join("; ")));
    }
    if !plan.risks.is_empty() && mode != Mode::Initialize {
        plan.risks
            .push("this needs a confirmation, which `chronik apply` asks for".to_owned());
        return Err(Error::Refused(plan.risks));
    }
    cluster.apply(spec, &plan).await?;
    let changes = plan.summaries();
    for line in changes.iter().map(ToString::to_string).chain(plan.notes) {
        node.log(&line);
    }
    Ok(changes.len())
}

/// Looks for a backup of another cluster whose topics, schema ids or passwords conflict with the files. If there is
/// one, returns a message that advises restoring it before the files are applied.
async fn backup_to_restore(node: &dyn OwnNode, spec: &Spec) -> Result<Option<String>, String> {
    let backups = tokio::time::timeout(STORE_WAIT_MAX, node.other_backups())
        .await
        .map_err(|_| "it does not respond")?
        .map_err(|error| error.to_string())?;
    let found = backups
        .iter()
        .find(|image| spec.overlaps(image))
        .and_then(MetadataImage::cluster_id);
    Ok(found.map(|id| format!("the store has a backup of the cluster {id} with topics, schemas or users of these \
                               files. Restore it with `chronik backup restore --from URL --all`, or pass these files \
                               to `chronik apply` to begin without it")))
}
