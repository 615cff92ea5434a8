//! Prepares the copy of each record: its topic, its partition, its timestamp and its schema ids.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use chronik_client::{
    Client, ClientError, FetchedRecord, IfMissing, ProducerOptions, ProducerRecord,
};
use chronik_protocol::Codec;
use chronik_types::words::{counted, span};
use chronik_types::{PartitionId, Timestamp};

use crate::placement::Placement;
use crate::redrive::DeadLetter;
use crate::superseded::{Letters, Position};
use crate::{CopyError, OtherReaders, PartitionChoice, Partitioner, Schemas, Skip, TopicLimits};
use chronik_client::partitioners::{Ends, Sample};

/// The size of a batch, unless the target's limit is lower.
const BATCH_BYTES: usize = 512 << 10;
/// The schema registry's topic. Brokers do not mark it as internal.
const SCHEMAS_TOPIC: &str = "_schemas";
/// Kafka's code of the ACL operation Write.
const WRITE_OPERATION: i8 = 4;

/// Where the records go.
#[derive(Clone, Debug)]
pub enum Route {
    /// To this topic.
    Topic(String),
    /// Each back to the topic that its headers name.
    Redrive {
        /// How often a record may return.
        returns_max: u32,
        /// The topics that the letters may name. `None` allows any.
        topics: Option<Vec<String>>,
        /// Whether a letter that would change a key of a compacted topic is skipped. Otherwise it is an error.
        skips_superseded: bool,
    },
}

/// How records are copied.
#[derive(Clone, Debug)]
pub struct CopyOptions {
    /// Where they go.
    pub route: Route,
    /// How their partitions are chosen.
    pub partitions: PartitionChoice,
    /// Whether the copies keep their timestamps. Otherwise they get the current time.
    pub keeps_timestamps: bool,
    /// Whether to copy records even if the target's settings would delete or refuse them.
    pub is_forced: bool,
}

/// What to do with a record of the source.
#[derive(Debug)]
pub enum Prepared {
    /// Send this copy.
    Send(Outgoing),
    /// Leave the record out.
    Skip(Skip),
}

/// A copy that is ready to be sent.
#[derive(Debug)]
pub struct Outgoing {
    /// The topic to send it to.
    pub topic: Arc<str>,
    /// The partition to send it to.
    pub partition: PartitionId,
    /// The copy.
    pub record: ProducerRecord,
    /// The size of its key, value and headers.
    pub bytes: usize,
}

/// Prepares the copies of one topic's records.
pub struct Copier {
    target: Client,
    options: CopyOptions,
    source: Sample,
    /// `None` if the schema ids are copied unchanged.
    schemas: Option<Schemas>,
    destinations: BTreeMap<Arc<str>, Destination>,
    /// The result of [`Self::find_superseded`].
    superseded: BTreeSet<Position>,
    warnings: Vec<String>,
}

/// A topic that receives copies.
struct Destination {
    name: Arc<str>,
    limits: TopicLimits,
    placement: Placement,
    /// The bytes that each partition has received, if the topic has `retention.bytes`.
    bytes: BTreeMap<PartitionId, u64>,
    /// Only a redrive has these.
    readers: Option<OtherReaders>,
    /// The checked letters, if the topic is compacted.
    letters: Letters,
}

impl Copier {
    /// Examines the source topic, and the target topic unless the records name their own.
    pub async fn open(
        (source, topic): (&Client, &str),
        target: Client,
        options: CopyOptions,
        schemas: Option<Schemas>,
    ) -> Result<Self, CopyError> {
        let described = source
            .topic(topic, IfMissing::Fail)
            .await
            .map_err(CopyError::Cluster)?;
        let mut copier = Self {
            target,
            source: Sample::take(source, (topic, &described), Ends::Both).await,
            schemas,
            destinations: BTreeMap::new(),
            superseded: BTreeSet::new(),
            warnings: Vec::new(),
            options,
        };
        if let Route::Topic(name) = copier.options.route.clone() {
            let destination = Box::pin(copier.examine(&name, None)).await?;
            if destination.limits.is_compacted
                && !TopicLimits::of(source, topic)
                    .await
                    .is_ok_and(|limits| limits.is_compacted)
            {
                copier.warnings.push(format!(
                    "{name} is compacted, so it will keep only the last record of each key"
                ));
            }
            copier.destinations.insert(name.into(), destination);
        }
        Ok(copier)
    }

    async fn examine(
        &mut self,
        name: &str,
        letter: Option<&DeadLetter<'_>>,
    ) -> Result<Destination, CopyError> {
        let client = &self.target;
        let topic = match (client.topic(name, IfMissing::Fail).await, letter) {
            (Err(ClientError::UnknownTopic(_)), Some(letter)) => {
                let remedy = letter.filter_advice();
                return Err(CopyError::Unsafe(format!(
                    "its topic {name} does not exist. Create it, or {remedy}"
                )));
            }
            (topic, _) => topic.map_err(CopyError::Cluster)?,
        };
        let rights = client
            .topic_rights(&[name.to_owned()])
            .await
            .unwrap_or_default();
        if !self.options.is_forced && rights.values().any(|rights| rights.lacks(WRITE_OPERATION)) {
            return Err(CopyError::Unsafe(format!(
                "this user lacks the Write permission on the topic {name}"
            )));
        }
        // Any producer of a dead-letter topic can name any topic, and the redrive has the rights of its operator.
        if let Some(letter) = letter.filter(|_| topic.internal || name == SCHEMAS_TOPIC) {
            let remedy = letter.filter_advice();
            return Err(CopyError::Unsafe(format!(
                "its headers name the internal topic {name}; {remedy}"
            )));
        }
        if let (
            Some(letter),
            Route::Redrive {
                topics: Some(allowed),
                ..
            },
        ) = (letter, &self.options.route)
            && !allowed.iter().any(|topic| topic == name)
        {
            return Err(CopyError::Unsafe(format!(
                "its headers name the topic {name}, as any producer of dead letters could. To write there with your \
                 rights, add --redrive-to {name}; or {}",
                letter.filter_advice()
            )));
        }
        let limits = TopicLimits::of(client, name).await.unwrap_or_else(|error| {
            self.warnings
                .push(format!("the retention of {name} was not checked: {error}"));
            TopicLimits::default()
        });
        let choice = self.options.partitions;
        let sample = match choice {
            PartitionChoice::Detect | PartitionChoice::ByKey => {
                Sample::take(client, (name, &topic), Ends::Newest).await
            }
            PartitionChoice::Keep | PartitionChoice::With(_) => {
                Sample::empty(topic.partitions.len())
            }
        };
        let source = letter.is_none().then_some(&self.source);
        let placement = Placement::choose(choice, source, &sample).ok_or_else(|| {
            CopyError::Unsafe(format!(
                "the source has {} and {name} has {}, and their keys are not all where the same default \
                 partitioner puts them. Name the partitioner of the target's producers with --partitioner",
                counted(self.source.partition_count, "partition"),
                sample.partition_count
            ))
        })?;
        if choice == PartitionChoice::Detect
            && placement.is_guess(&self.source, &sample)
            && self.source.may_have_keys()
        {
            self.warnings.push(format!(
                "the topics do not show which partitioner the producers of {name} use; if it is not the one above, \
                 pass --partitioner"
            ));
        }
        let readers = match letter {
            Some(_) => Some(OtherReaders::of(client, name).await),
            None => None,
        };
        Ok(Destination {
            name: name.into(),
            limits,
            placement,
            bytes: BTreeMap::new(),
            readers,
            letters: Letters::default(),
        })
    }

    /// Fails if [`Self::prepare`] would fail because of the record's destination, and returns that topic, or why it
    /// would skip the record. It changes nothing in the clusters.
    pub async fn check(
        &mut self,
        record: &FetchedRecord,
        now: Timestamp,
    ) -> Result<Result<Arc<str>, Skip>, CopyError> {
        let topic = match self.route(record, now).await? {
            Prepared::Send(outgoing) => outgoing.topic,
            Prepared::Skip(reason) => return Ok(Err(reason)),
        };
        if let Some(destination) = self.destinations.get_mut(&topic)
            && destination.limits.is_compacted
            && matches!(self.options.route, Route::Redrive { .. })
        {
            destination.letters.add(record);
        }
        Ok(Ok(topic))
    }

    /// Compares the checked letters with their compacted topics. Fails if one would change its key there, unless such
    /// letters are skipped. A redrive calls this after it has checked every letter, and before it prepares any.
    pub async fn find_superseded(&mut self) -> Result<(), CopyError> {
        for (name, destination) in &mut self.destinations {
            let letters = std::mem::take(&mut destination.letters);
            let is_skipped = matches!(
                self.options.route,
                Route::Redrive {
                    skips_superseded: true,
                    ..
                }
            );
            let problem = match Box::pin(letters.superseded(&self.target, name)).await {
                Ok(found) if is_skipped || found.is_empty() => {
                    self.superseded.extend(found);
                    continue;
                }
                Ok(found) => format!(
                    "{} would overwrite a newer value or a deletion in the compacted topic {name}, such as the one at \
                     offset {} of partition {}",
                    counted(found.len(), "letter"),
                    found[0].1,
                    found[0].0
                ),
                Err(error) => format!(
                    "a letter might overwrite a newer value in {name}, which cannot be read: {error}"
                ),
            };
            if !self.options.is_forced {
                return Err(CopyError::Unsafe(format!(
                    "{problem}. Pass --skip-superseded to send only the safe letters, or --force to overwrite"
                )));
            }
            self.warnings.push(problem);
        }
        Ok(())
    }

    /// Returns the copy of a record. This may register the record's schemas.
    pub async fn prepare(
        &mut self,
        record: &FetchedRecord,
        now: Timestamp,
    ) -> Result<Prepared, CopyError> {
        let mut outgoing = match self.route(record, now).await? {
            Prepared::Send(outgoing) => outgoing,
            skip @ Prepared::Skip(_) => return Ok(skip),
        };
        let mut is_key_changed = false;
        if let Some(schemas) = &mut self.schemas {
            let serialized_for: &str = match self.options.route {
                Route::Topic(_) => &record.topic,
                Route::Redrive { .. } => &outgoing.topic,
            };
            let origin =
                DeadLetter::read(record, u32::MAX).map_or(serialized_for, |letter| letter.topic);
            is_key_changed = schemas
                .translate(
                    &mut outgoing.record,
                    [serialized_for, &outgoing.topic, origin],
                )
                .await?;
        }
        let destination = self
            .destinations
            .get_mut(&outgoing.topic)
            .expect("the record was routed there");
        let key = outgoing.record.key.as_deref();
        outgoing.partition =
            destination
                .placement
                .partition(key, is_key_changed, outgoing.partition);
        if !self.options.is_forced {
            destination.count_bytes(&outgoing)?;
        }
        Ok(Prepared::Send(outgoing))
    }

    /// Finds and checks the record's destination. The result has the record's original partition.
    async fn route(
        &mut self,
        record: &FetchedRecord,
        now: Timestamp,
    ) -> Result<Prepared, CopyError> {
        let (destination, partition, headers) = match self.options.route {
            Route::Topic(_) => {
                let destination = self
                    .destinations
                    .values()
                    .next()
                    .expect("the target is examined first");
                (destination, record.partition, record.headers.clone())
            }
            Route::Redrive { .. }
                if self.superseded.contains(&(record.partition, record.offset)) =>
            {
                return Ok(Prepared::Skip(Skip::Superseded));
            }
            Route::Redrive { returns_max, .. } => {
                let letter = match DeadLetter::read(record, returns_max) {
                    Ok(letter) => letter,
                    Err(skip) => return Ok(Prepared::Skip(skip)),
                };
                (
                    &*self.origin_of(&letter).await?,
                    letter.partition(),
                    letter.headers(),
                )
            }
        };
        let topic = Arc::clone(&destination.name);
        let limits = destination.limits;
        let copy = ProducerRecord {
            timestamp: if self.options.keeps_timestamps {
                record.timestamp
            } else {
                now
            },
            key: record.key.clone(),
            value: record.value.clone(),
            headers,
        };
        if !self.options.is_forced {
            check_limits(&copy, (&topic, limits), now)?;
            // The size of a compressed batch is known only when it is sent.
            if self.source.codec == Codec::None && size(&copy) > limits.batch_bytes_max {
                return Err(CopyError::Unsafe(format!(
                    "it has {} bytes, more than {topic} allows. Raise the topic's max.message.bytes",
                    size(&copy)
                )));
            }
        }
        Ok(Prepared::Send(Outgoing {
            topic,
            partition,
            bytes: size(&copy),
            record: copy,
        }))
    }

    async fn origin_of(&mut self, letter: &DeadLetter<'_>) -> Result<&mut Destination, CopyError> {
        if !self.destinations.contains_key(letter.topic) {
            let destination = Box::pin(self.examine(letter.topic, Some(letter))).await?;
            self.destinations.insert(letter.topic.into(), destination);
        }
        let destination = self
            .destinations
            .get_mut(letter.topic)
            .expect("it was inserted");
        if let Some((readers, group)) = destination.readers.as_mut().zip(letter.group()) {
            readers.groups.retain(|reader| *reader != group);
        }
        Ok(destination)
    }

    /// Options for a producer that keeps the order of the copies, and compresses them like the source.
    pub fn producer_options(&self) -> ProducerOptions {
        ProducerOptions {
            codec: self.source.codec,
            batch_bytes: (self.batch_bytes_max() / 2).clamp(1, BATCH_BYTES),
            splits_batches: true,
            stops_at_failure: true,
            ..ProducerOptions::default()
        }
    }

    /// Whether the caller must merge the source's partitions by time to keep each key's order. A key may have records
    /// in several partitions, for example if the source has grown, and no sample can rule that out.
    pub fn needs_merge(&self) -> bool {
        let joins =
            |destination: &Destination| destination.placement.joins_partitions(&self.source);
        let is_redrive = matches!(self.options.route, Route::Redrive { .. });
        self.source.may_have_keys() && (is_redrive || self.destinations.values().any(joins))
    }

    /// The lowest `max.message.bytes` of the destinations so far.
    pub fn batch_bytes_max(&self) -> usize {
        let limits = self
            .destinations
            .values()
            .map(|destination| destination.limits.batch_bytes_max);
        limits.min().unwrap_or(usize::MAX)
    }

    /// The partitioner of each destination so far, or `None` where the records keep their partitions.
    pub fn partitioners(&self) -> impl Iterator<Item = (&str, Option<Partitioner>)> {
        self.destinations
            .iter()
            .map(|(name, destination)| (&**name, destination.placement.partitioner()))
    }

    /// For each topic that dead letters return to, the groups that did not fail on them.
    pub fn other_readers(&self) -> impl Iterator<Item = &OtherReaders> {
        self.destinations
            .values()
            .filter_map(|destination| destination.readers.as_ref())
    }

    /// The number of schemas that were registered at the target, or that a dry run would register.
    pub fn registered_schemas(&self) -> usize {
        self.schemas.as_ref().map_or(0, Schemas::registered)
    }

    /// The number of keys and values that appear to have a schema id that no known registry of the source has.
    pub fn untranslated_ids(&self) -> u64 {
        self.schemas
            .as_ref()
            .map_or(0, |schemas| schemas.untranslated)
    }

    /// Returns the warnings since the last call.
    pub fn take_warnings(&mut self) -> Vec<String> {
        let mut warnings = std::mem::take(&mut self.warnings);
        warnings.extend(self.schemas.iter_mut().flat_map(Schemas::take_warnings));
        warnings
    }
}

impl Destination {
    fn count_bytes(&mut self, outgoing: &Outgoing) -> Result<(), CopyError> {
        let Some(bytes_max) = self.limits.partition_bytes_max else {
            return Ok(());
        };
        let bytes = self.bytes.entry(outgoing.partition).or_default();
        *bytes += outgoing.bytes as u64;
        if *bytes <= bytes_max {
            return Ok(());
        }
        Err(CopyError::Unsafe(format!(
            "{}-{} would get more than its retention.bytes of {bytes_max}, before compression, and delete the first \
             copies. Raise that setting, or pass --force",
            self.name, outgoing.partition
        )))
    }
}

fn check_limits(
    copy: &ProducerRecord,
    (topic, limits): (&str, TopicLimits),
    now: Timestamp,
) -> Result<(), CopyError> {
    if let Some(retention) = limits.exceeded_retention(copy.timestamp, now) {
        return Err(CopyError::Unsafe(format!(
            "it is older than the retention of {topic}, which is {}, so its copy would be deleted at the next check. \
             Pass --timestamps now, or raise the topic's retention.ms",
            span(retention)
        )));
    }
    if limits.is_compacted && copy.key.is_none() {
        return Err(CopyError::Unsafe(format!(
            "it has no key, which the compacted topic {topic} needs. Leave out such records with --filter '$key exists'"
        )));
    }
    Ok(())
}

fn size(record: &ProducerRecord) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers = record
        .headers
        .iter()
        .map(|header| header.key.len() + length(&header.value));
    length(&record.key) + length(&record.value) + headers.sum::<usize>()
}
