//! Chooses the cluster and the topics that an operator means.

use std::sync::Arc;

use chronik_client::health::some_of;
use chronik_controller::backup;
use chronik_controller::registry_topic::is_true;
use chronik_io::store::Store;
use chronik_records::time::rfc3339;
use chronik_remote::{Archive, ArchiveError, Backup, Catalog, CatalogTopic, clusters};
use chronik_types::{ClusterId, Timestamp, Uuid};

use super::window::check_time;
use crate::{Error, Observer, Selection};

/// `own` is the target's cluster id. Its backup counts only if it is named, or is the only one.
pub(super) async fn backup(
    store: &Store,
    (named, own): (Option<&str>, Option<&str>),
    at: Option<Timestamp>,
) -> Result<Backup, Error> {
    let open = |id: ClusterId, at| Backup::open(Archive::new(store, id, Arc::default()), at);
    // Without a listing of the root, which another program's keys can make fail.
    if let Some(id) = named.and_then(|id| id.trim().parse().ok())
        && let Some(backup) = open(ClusterId::new(id), at).await.map_err(unreadable)?
    {
        return Ok(backup);
    }
    let (url, all) = (&store.url, clusters(store).await?);
    let is =
        |id: &ClusterId, text: Option<&str>| Some(id.to_string().as_str()) == text.map(str::trim);
    let meant = all.iter().filter(|id| match named {
        Some(_) => is(id, named),
        None => all.len() == 1 || !is(id, own),
    });
    if let [id] = meant.collect::<Vec<_>>()[..] {
        if let Some(backup) = open(*id, at).await.map_err(unreadable)? {
            return Ok(backup);
        }
        check_time(
            at,
            Archive::new(store, *id, Arc::default()).horizon().await?,
        )?;
        let time = rfc3339(at.unwrap_or_default().as_millis());
        return Err(Error::Failed(format!(
            "the backup of cluster {id} begins after {time}"
        )));
    }
    if all.is_empty() {
        let url = url.to_string();
        let parent = url
            .rsplit_once('/')
            .filter(|(_, last)| last.parse::<Uuid>().is_ok());
        return Err(Error::Failed(match parent {
            Some((parent, id)) => {
                format!("{url} has no backup; try --from {parent} --cluster {id}")
            }
            None => format!(
                "{url} has no backup, as seen from this machine: --from takes the nodes' chronik.remote.url"
            ),
        }));
    }
    let mut text = match named {
        Some(named) => format!("{url} has no backup of cluster {named}; it has these:"),
        None => format!("{url} has the backups of several clusters; choose one with --cluster:"),
    };
    for id in all {
        let facts = match open(id, None).await {
            Ok(Some(backup)) => {
                let topics = backup
                    .catalog
                    .topics
                    .iter()
                    .filter(|it| it.deleted.is_none());
                let names = some_of(topics.map(|it| &it.name));
                let written = rfc3339(backup.written.as_millis());
                format!("last written {written}; topics: {names}")
            }
            Ok(None) => continue,
            Err(error) => error.to_string(),
        };
        let mark = if is(&id, own) { " (the target)" } else { "" };
        text += &format!("\n  {id}{mark}  {facts}");
    }
    Err(Error::Failed(text))
}

fn unreadable(error: ArchiveError) -> Error {
    Error::Failed(match error.url.contains("/nodes/") {
        true => format!(
            "{error}. Repair it, or move the newest files of that directory away: the node's previous index then counts"
        ),
        false => error.to_string(),
    })
}

/// The names in the target's own backup, unless that is the one to be restored or cannot be read.
pub(super) async fn own_topics(
    store: &Store,
    own: Option<&str>,
    chosen: ClusterId,
) -> Option<Vec<String>> {
    let own = Some(ClusterId::new(own?.parse().ok()?)).filter(|own| *own != chosen)?;
    let backup = Backup::open(Archive::new(store, own, Arc::default()), None)
        .await
        .ok()??;
    Some(
        backup
            .catalog
            .topics
            .into_iter()
            .map(|it| it.name)
            .collect(),
    )
}

fn has_opted_out(topic: &CatalogTopic) -> bool {
    topic
        .setting(backup::ENABLED)
        .is_some_and(|value| !is_true(value))
}

/// A name means the topic that the target is restoring, or else the one that exists, or else the one that was
/// deleted last, or else a lost one. A topic id means that topic.
pub(super) fn topics(
    (catalog, horizon): (&Catalog, Timestamp),
    selection: &Selection,
    is_begun: impl Fn(&CatalogTopic) -> bool,
    observer: &dyn Observer,
) -> Result<Vec<CatalogTopic>, Error> {
    let is_included = |topic: &&CatalogTopic| !selection.excluded.contains(&topic.name);
    let unknown = (selection.excluded.iter())
        .filter(|name| catalog.topics.iter().all(|it| it.name != **name));
    let unknown = some_of(unknown);
    if !unknown.is_empty() {
        observer.warning(&format!(
            "--exclude names no topic of the backup: {unknown}"
        ));
    }
    let mut chosen = Vec::new();
    if selection.names.is_none() {
        let existing = catalog.topics.iter().filter(|it| it.deleted.is_none());
        let (left_out, rest): (Vec<_>, _) = existing
            .filter(is_included)
            .partition(|it| has_opted_out(it));
        if !left_out.is_empty() {
            let names = some_of(left_out.iter().map(|it| &it.name));
            observer.warning(&format!(
                "not restored, because of {}=false: {names}",
                backup::ENABLED
            ));
        }
        chosen = rest;
    }
    for name in selection.names.iter().flatten() {
        let is_named = |topic: &&CatalogTopic| topic.name == *name || topic.id.to_string() == *name;
        let mut named: Vec<_> = catalog.topics.iter().filter(is_named).collect();
        named.sort_by_key(|topic| {
            let deleted = topic.deleted.filter(|at| *at != CatalogTopic::LOST);
            (
                is_begun(topic),
                topic.deleted.is_none(),
                !topic.is_expired(horizon),
                deleted,
            )
        });
        let Some(topic) = named.pop() else {
            let restorable = catalog.topics.iter().filter(|it| !it.is_expired(horizon));
            let names = some_of(restorable.map(|it| &it.name));
            return Err(Error::Failed(format!(
                "the backup has no topic {name}; it has: {names}"
            )));
        };
        if let Some(deleted) = named
            .last()
            .filter(|it| !is_begun(topic) && !it.is_expired(horizon))
        {
            observer.warning(&format!(
                "the backup also has an earlier topic {name}, which was deleted or lost; its id selects it: {}",
                deleted.id
            ));
        }
        if has_opted_out(topic) {
            observer.warning(&format!(
                "{name} has {}=false, so its backup is old or absent",
                backup::ENABLED
            ));
        }
        chosen.extend(Some(topic).filter(is_included));
    }
    chosen.sort_by(|a, b| a.name.cmp(&b.name));
    if let Some(twice) = chosen.windows(2).find(|pair| pair[0].name == pair[1].name) {
        let name = &twice[0].name;
        return Err(Error::Failed(format!(
            "{name} is selected twice; restore one at a time, with --as"
        )));
    }
    match chosen.is_empty() {
        true => Err(Error::Failed(
            "no topic is selected: this backup has none, or all are excluded. --from and --cluster choose the backup of another cluster".to_owned(),
        )),
        false => Ok(chosen.into_iter().cloned().collect()),
    }
}
