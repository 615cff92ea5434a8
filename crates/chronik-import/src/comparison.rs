//! Compares the two clusters for `promote`, `verify` and `status`, and reports each topic, partition, setting and group
//! that differs.
//!
//! Invariants: the comparison changes nothing, and anything that could not be compared is also reported as a finding. A
//! finding is a blocker if the target lacks something that it will not get automatically. Out of scope: comparing the
//! records, which `verify` does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use chronik_client::{ClientError, Commits, ListedGroup, Topic};
use chronik_controller::acl::AclOperation;
use chronik_protocol::ApiKey;
use chronik_types::CollectBTree;
use chronik_types::words::some_of;
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::copy::can_continue;
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::finding::Finding;
use crate::groups::has_members;
use crate::migration::Migration;
use crate::route::{Fault, Partition};
use crate::selection::Selection;
use crate::topic_copy::{TOPICS_PER_REQUEST, TopicCopy, count};
use crate::topics::replication_factor;
use crate::{brokers, settings};

/// The timeout for each part of the comparison that could hang on a broker that is down.
const PART_TIMEOUT: Duration = Duration::from_secs(20);
const REQUESTS_AT_ONCE: usize = 8;

#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub(crate) has_groups: bool,
    /// The topics that this run has just promoted, sorted. If it is set, any other selected topic that is still
    /// importing is a blocker.
    pub(crate) promoted: Option<&'a [String]>,
}

impl Scope<'_> {
    pub(crate) const ALL: Self = Self {
        has_groups: true,
        promoted: None,
    };

    /// Whether the target's own clients may have changed the topic.
    fn is_in_use(self, copy: &TopicCopy) -> bool {
        copy.is_promoted()
            && self
                .promoted
                .is_none_or(|names| names.binary_search(&copy.name).is_err())
    }
}

/// A topic of the source that has no copy at the target.
#[derive(Debug)]
pub(crate) struct Uncopied {
    pub(crate) name: String,
    pub(crate) partitions: i32,
    /// Whether the target has an unrelated topic with the same name.
    pub(crate) is_taken: bool,
}

#[derive(Default)]
pub(crate) struct Comparison {
    pub(crate) copies: Vec<Arc<TopicCopy>>,
    pub(crate) uncopied: Vec<Uncopied>,
    /// The names of the copied topics in which copying cannot continue for at least one partition.
    pub(crate) stopped: BTreeSet<String>,
    /// All findings, with the blockers first.
    pub(crate) findings: Vec<Finding>,
}

impl Migration<'_> {
    /// Warns of the differences between the clusters, apart from their records. Returns all findings, and the blockers
    /// as text.
    pub async fn compare_clusters(
        &self,
        selection: &Selection,
    ) -> Result<(Vec<Finding>, Option<String>), Error> {
        let findings = compare(&self.source, &self.target, selection, Scope::ALL)
            .await?
            .findings;
        let blockers = self.warn_of(&findings);
        Ok((findings, blockers))
    }
}

/// Compares the two clusters. Fails if a named topic exists in neither cluster.
pub(crate) async fn compare(
    source: &Endpoint,
    target: &Endpoint,
    selection: &Selection,
    scope: Scope<'_>,
) -> Result<Comparison, Error> {
    let originals = source.client.all_topics().await.map_err(Error::Source)?;
    let cluster = source.source_id().await?;
    target.check_target(&cluster).await?;
    let existing = target.client.all_topics().await.map_err(Error::Target)?;
    let names = [
        selection.among(&originals),
        selection.among_copies(&existing),
    ];
    let names: BTreeSet<_> = names.into_iter().flatten().collect_btree();
    let unknown = some_of(selection.named().filter(|name| !names.contains(*name)));
    if !unknown.is_empty() {
        return Err(Error::Failed(format!(
            "found in neither cluster: {unknown}"
        )));
    }
    let survey = target
        .survey(&cluster, &Vec::from_iter(names), &originals)
        .await?;
    let mut comparison = Comparison {
        copies: survey.copies.into_iter().map(Arc::new).collect(),
        findings: source.check_selection(selection, &originals).await?,
        ..Comparison::default()
    };
    let is_original = |name: &String| originals.contains_key(name) && selection.includes(name);
    let (taken, own): (Vec<_>, Vec<_>) = survey.foreign.into_iter().partition(is_original);
    for (names, is_taken) in [(survey.absent, false), (taken, true)] {
        let uncopied = names
            .into_iter()
            .filter_map(|name| Some((count(originals.get(&name)?), name)));
        comparison
            .uncopied
            .extend(uncopied.map(|(partitions, name)| Uncopied {
                name,
                partitions,
                is_taken,
            }));
    }
    comparison
        .findings
        .extend(Finding::note("topics", "only at the target", own));
    comparison.compare_topics(selection, scope);
    comparison.compare_histories(&originals, &existing);

    let mut paired = comparison.copies.clone();
    paired.retain(|copy| copy.is_at_source);
    let (stopped, settings, groups, brokers) = tokio::join!(
        biased;
        within("partitions", find_stopped(source, target, &paired)),
        within("settings", compare_settings(source, target, &paired, &existing)),
        within("groups", compare_groups(source, target, &paired, scope)),
        within("brokers", async { Ok(brokers::findings(source, Some(target)).await) }),
    );
    let blocked = stopped
        .iter()
        .filter(|finding| finding.is_blocker)
        .flat_map(|finding| &finding.names);
    comparison.stopped = blocked
        .filter_map(|name| Some(name.rsplit_once('-')?.0.to_owned()))
        .collect_btree();
    // Differences in broker settings are never blockers here, because the settings can still be changed after a
    // promotion.
    let brokers = brokers.into_iter().map(|finding| Finding {
        is_blocker: false,
        ..finding
    });
    comparison.findings.extend(
        [stopped, settings, groups]
            .into_iter()
            .flatten()
            .chain(brokers),
    );
    comparison
        .findings
        .sort_by_key(|finding| !finding.is_blocker);
    Ok(comparison)
}

async fn within(
    kind: &'static str,
    part: impl Future<Output = Result<Vec<Finding>, Error>>,
) -> Vec<Finding> {
    let cause = match tokio::time::timeout(PART_TIMEOUT, Box::pin(part)).await {
        Ok(Ok(findings)) => return findings,
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no result within {} s", PART_TIMEOUT.as_secs()),
    };
    vec![Finding::plain(
        kind,
        format!("the {kind} were not compared ({cause})"),
    )]
}

impl Comparison {
    fn compare_histories(
        &mut self,
        originals: &BTreeMap<String, Topic>,
        existing: &BTreeMap<String, Topic>,
    ) {
        let both = self
            .copies
            .iter()
            .filter_map(|copy| Some((copy, originals.get(&copy.name)?, existing.get(&copy.name)?)));
        let (same, recreated): (Vec<_>, Vec<_>) = both.partition(|(copy, ..)| copy.is_at_source);
        let text = "the source has deleted the topic that was copied, and has another of its name";
        let recreated = Finding::note(
            "topics",
            text,
            recreated.iter().map(|(copy, ..)| &copy.name),
        );
        let lower = same.iter().filter(|(_, original, copy)| {
            let mut pairs = original.partitions.values().zip(copy.partitions.values());
            pairs.any(|(theirs, ours)| ours.leader_epoch < theirs.leader_epoch)
        });
        let text = "copied before `chronik cluster upgrade`, so a consumer that has stored a leader epoch of the \
                    source may stall; seek without the epoch, or copy the topic anew";
        let lower = Finding::note("partitions", text, lower.map(|(copy, ..)| &copy.name));
        self.findings
            .extend(recreated.map(Finding::blocking).into_iter().chain(lower));
    }

    fn compare_topics(&mut self, selection: &Selection, scope: Scope<'_>) {
        let uncopied = |is_taken| {
            self.uncopied
                .iter()
                .filter(move |uncopied| uncopied.is_taken == is_taken)
                .map(|uncopied| &uncopied.name)
        };
        let copies = |test: &dyn Fn(&TopicCopy) -> bool| -> Vec<&String> {
            self.copies
                .iter()
                .filter(|copy| test(copy))
                .map(|copy| &copy.name)
                .collect()
        };
        let is_due = |copy: &TopicCopy| {
            scope.promoted.is_some() && copy.is_at_source && selection.includes(&copy.name)
        };
        let lacks_partitions = |copy: &TopicCopy| copy.target_partitions < copy.partitions;
        let again = if scope.promoted.is_some() {
            "; run the command again"
        } else {
            ""
        };
        let blockers = [
            Finding::note(
                "topics",
                format!("only at the source{again}"),
                uncopied(false),
            ),
            Finding::note(
                "topics",
                "at the target, but not a copy from this source",
                uncopied(true),
            ),
            Finding::note(
                "topics",
                format!("copied, but still refusing writes{again}"),
                copies(&|copy| !copy.is_promoted() && is_due(copy)),
            ),
            Finding::note(
                "partitions",
                "the source has got more partitions than the promoted topic has",
                copies(&|copy| copy.is_promoted() && lacks_partitions(copy)),
            ),
        ];
        let notes = [
            Finding::note(
                "topics",
                "deleted at the source, and their copies refuse writes; delete them, or promote them with --force",
                copies(&|copy| !copy.is_promoted() && !copy.is_at_source),
            ),
            Finding::note(
                "partitions",
                "the source has partitions that are not copied yet",
                copies(&|copy| !copy.is_promoted() && lacks_partitions(copy)),
            ),
            Finding::note(
                "partitions",
                "the target has more partitions than the source",
                copies(&|copy| copy.target_partitions > copy.partitions),
            ),
        ];
        let findings = blockers
            .into_iter()
            .flatten()
            .map(Finding::blocking)
            .chain(notes.into_iter().flatten());
        self.findings.extend(findings);
    }
}

/// Groups `(text, name)` pairs into one finding for each distinct text.
fn grouped(kind: &'static str, found: impl IntoIterator<Item = (String, String)>) -> Vec<Finding> {
    let mut by_text = BTreeMap::<String, Vec<String>>::new();
    for (text, name) in found {
        by_text.entry(text).or_default().push(name);
    }
    by_text
        .into_iter()
        .filter_map(|(text, names)| Finding::note(kind, text, names))
        .collect()
}

/// Finds the partitions whose copying cannot continue. The `names` of each blocker in the result are partition names.
async fn find_stopped(
    source: &Endpoint,
    target: &Endpoint,
    copies: &[Arc<TopicCopy>],
) -> Result<Vec<Finding>, Error> {
    let mut partitions = Partition::all_of(copies);
    partitions.retain(|partition| {
        !partition.topic.is_promoted() && partition.id.get() < partition.topic.target_partitions
    });
    if partitions.is_empty() {
        return Ok(Vec::new());
    }
    let names: Vec<_> = copies.iter().map(|copy| copy.name.clone()).collect();
    let rights = source
        .client
        .topic_rights(&names)
        .await
        .map_err(Error::Source)?;
    let mut stopped = Vec::new();
    let mut unchecked = Vec::new();
    for (partition, result) in partitions
        .iter()
        .zip(can_continue(source, target, &partitions).await)
    {
        let is_denied = rights
            .get(&partition.topic.name)
            .is_some_and(|rights| rights.lacks(AclOperation::Read.code()));
        let name = partition.to_string();
        match result {
            _ if is_denied => stopped.push((
                "the copy waits, because the source's user lacks Read".to_owned(),
                name,
            )),
            Ok(()) | Err(Fault::Promoted) => {}
            Err(Fault::Permanent(text)) => {
                stopped.push((format!("the copy cannot go on ({text})"), name))
            }
            Err(Fault::Refused(text) | Fault::Login(text)) => {
                stopped.push((format!("the copy waits ({text})"), name))
            }
            Err(Fault::Transient(text) | Fault::Missing(text)) => {
                unchecked.push((
                    format!("it was not checked whether the copy can go on ({text})"),
                    name,
                ));
            }
        }
    }
    let stopped = grouped("partitions", stopped)
        .into_iter()
        .map(Finding::blocking);
    Ok(stopped.chain(grouped("partitions", unchecked)).collect())
}

async fn compare_settings(
    source: &Endpoint,
    target: &Endpoint,
    copies: &[Arc<TopicCopy>],
    existing: &BTreeMap<String, Topic>,
) -> Result<Vec<Finding>, Error> {
    source
        .client
        .version_of(ApiKey::DescribeConfigs)
        .await
        .map_err(Error::Source)?;
    let names: Vec<_> = copies.iter().map(|copy| copy.name.clone()).collect();
    let reads = names.chunks(TOPICS_PER_REQUEST).map(|names| async move {
        let (theirs, ours) = tokio::try_join!(
            biased; source.settings_of(names, None),
            target.settings_of(names, None)
        )?;
        let mut found = Vec::new();
        for ((name, theirs), ours) in names.iter().zip(theirs).zip(ours) {
            let replicas = existing.get(name).map_or(1, replication_factor);
            let differences = settings::differences(&ours, &theirs, replicas);
            found.extend(differences.into_iter().map(|text| (text, name.clone())));
        }
        Ok::<_, Error>(found)
    });
    let found = stream::iter(reads.collect::<Vec<_>>()).buffered(REQUESTS_AT_ONCE);
    let found = found.try_concat().await?;
    Ok(grouped("settings", found))
}

type Offsets = BTreeMap<String, Result<Commits, ClientError>>;

async fn offsets(
    endpoint: &Endpoint,
    topics: &BTreeSet<&str>,
) -> Result<(Vec<ListedGroup>, Offsets), Error> {
    let listed = endpoint
        .client
        .list_groups()
        .await
        .map_err(|error| endpoint.error(error))?;
    let offsets = endpoint.client.commits_of(&listed, topics, false).await;
    Ok((listed, offsets))
}

async fn compare_groups(
    source: &Endpoint,
    target: &Endpoint,
    copies: &[Arc<TopicCopy>],
    scope: Scope<'_>,
) -> Result<Vec<Finding>, Error> {
    if !scope.has_groups || copies.is_empty() {
        return Ok(Vec::new());
    }
    let copies: BTreeMap<_, _> = copies
        .iter()
        .map(|copy| (copy.name.as_str(), &**copy))
        .collect_btree();
    let topics: BTreeSet<_> = copies.keys().copied().collect_btree();
    let ((listed, theirs), (_, ours)) =
        tokio::try_join!(biased; offsets(source, &topics), offsets(target, &topics))?;
    let mut found = BTreeSet::new();
    let none = Ok(Commits::new());
    for name in theirs
        .keys()
        .chain(ours.keys())
        .collect_btree::<BTreeSet<_>>()
    {
        let (theirs, ours) = match (
            theirs.get(name).unwrap_or(&none),
            ours.get(name).unwrap_or(&none),
        ) {
            (Ok(theirs), Ok(ours)) => (theirs, ours),
            (Err(error), _) | (_, Err(error)) => {
                let cause = error
                    .code()
                    .map_or_else(|| error.to_string(), |code| code.to_string());
                found.insert((
                    format!("the offsets of these groups were not compared ({cause})"),
                    name.clone(),
                ));
                continue;
            }
        };
        let group = listed
            .binary_search_by(|listed| listed.group.cmp(name))
            .ok()
            .map(|at| &listed[at]);
        for partition_key in theirs.keys().chain(ours.keys()) {
            let copy = copies[partition_key.0.as_str()];
            let offset = |commits: &Commits| commits.get(partition_key).map(|commit| commit.offset);
            let text = match (offset(theirs), offset(ours)) {
                (theirs, ours) if theirs == ours || (theirs < ours && scope.is_in_use(copy)) => {
                    continue;
                }
                (None, _) => {
                    "these groups have offsets at the target that the source does not have"
                }
                (theirs, ours) if theirs < ours => {
                    "these groups are further at the target than at the source"
                }
                _ if copy.is_promoted() => {
                    "these groups are further at the source, and will read some records again"
                }
                // Not a finding. The offsets of share groups are copied at the promotion, and a group with active
                // members is always slightly further at the source than at the target.
                (_, ours)
                    if group.is_some_and(|group| {
                        group.is_share_group() || (has_members(group) && ours.is_some())
                    }) =>
                {
                    continue;
                }
                _ => "the latest offsets of these groups are not copied yet",
            };
            found.insert((text.to_owned(), name.clone()));
        }
    }
    Ok(grouped("groups", found))
}
