//! A topic that is compacted, then tiered, then compacted again, for as long as the `backup` scenario runs.
//!
//! I20: once a read has returned neither a value nor its tombstone, no later read may return the value.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use chronik_client::{
    ClientError, ConfigChange, OffsetSpec, Producer, ProducerOptions, ProducerRecord,
};
use chronik_io::Rng;
use chronik_types::{CollectBTree, IsolationLevel, Offset, PartitionId, Timestamp};
use tokio::time::sleep;

use super::{Clients, read_all, tiering};
use crate::machine::wall_millis;
use crate::machine_fault::{coin, millis};

pub(crate) const CONVERTED: &str = "converted";
const PARTITION: PartitionId = PartitionId::new(0);
const COMPACTED: [(&str, &str); 6] = [
    ("cleanup.policy", "compact"),
    ("remote.storage.enable", "false"),
    ("remote.log.delete.on.disable", "true"),
    ("segment.ms", "200"),
    ("min.cleanable.dirty.ratio", "0.01"),
    ("delete.retention.ms", "50"),
];
const DELETED: (&str, &str) = ("cleanup.policy", "delete");

/// A value gets its tombstone only after this many later values were written, so that the value reaches the backup
/// before compaction removes it.
const LIVE_VALUES: usize = 3;

/// The offsets of a value and of its tombstone.
struct Erasure {
    value: Offset,
    tombstone: Offset,
}

#[derive(Default)]
struct Model {
    /// The keys that are not erased yet, with the offsets of their values.
    live: VecDeque<(u64, Offset)>,
    erasures: Vec<Erasure>,
    /// The values that compaction has removed together with their tombstones.
    gone: BTreeSet<Offset>,
}

impl Clients {
    /// Sets a topic's configs, and retries until that succeeds, because the topic or the feature level may still be
    /// missing.
    pub(super) async fn alter(&self, topic: &str, configs: &[(&str, &str)]) {
        let set = |(name, value): &(&str, &str)| ConfigChange::Set((*name).into(), (*value).into());
        let changes: Vec<_> = configs.iter().map(set).collect();
        while self
            .connect()
            .await
            .alter_topic_configs(topic, &changes)
            .await
            .is_err()
        {
            sleep(Duration::from_millis(200)).await;
        }
    }

    /// Switches the topic between compacted and tiered in an endless loop.
    pub(super) async fn convert_repeatedly(&self) {
        let rng = self.rng(98);
        let mut model = Model::default();
        self.make_topic(CONVERTED, 1, &COMPACTED[..1]).await;
        loop {
            self.alter(CONVERTED, &COMPACTED).await;
            let gone = model.gone.len();
            for _ in 0..6 {
                self.use_for(millis(&rng, 1_000, 3_000), &rng, &mut model)
                    .await;
                if model.gone.len() > gone {
                    break;
                }
            }
            if coin(&rng) {
                self.alter(CONVERTED, &[DELETED]).await;
                self.use_for(millis(&rng, 0, 1_500), &rng, &mut model).await;
            }
            self.alter(CONVERTED, &[&tiering::EAGER[..], &[DELETED]].concat())
                .await;
            let gone = model.gone.len();
            self.recorder.note(format_args!(
                "{CONVERTED} is tiered, with {gone} erased values"
            ));
            self.use_for(millis(&rng, 5_000, 12_000), &rng, &mut model)
                .await;
        }
    }

    async fn use_for(&self, time: Duration, rng: &Rng, model: &mut Model) {
        let until = wall_millis() + i64::try_from(time.as_millis()).unwrap_or(0);
        while wall_millis() < until {
            let used = async {
                self.erase_one(rng, model).await?;
                self.check_erasures(model).await
            };
            if let Err(error) = Box::pin(used).await {
                self.recorder.note(format_args!("{CONVERTED}: {error}"));
            }
            sleep(millis(rng, 100, 500)).await;
        }
    }

    /// Writes one permanent key and one key to erase later, and writes the tombstone for an earlier key.
    async fn erase_one(&self, rng: &Rng, model: &mut Model) -> Result<(), ClientError> {
        let options = ProducerOptions {
            idempotent: false,
            delivery_timeout: Duration::ZERO,
            ..ProducerOptions::default()
        };
        let producer = Producer::new(self.connect().await, options).await?;
        let send = async |key: u64, value: Option<Bytes>| {
            let record = ProducerRecord {
                timestamp: Timestamp::from_millis(wall_millis()),
                key: Some(key.to_string().into()),
                value,
                ..ProducerRecord::default()
            };
            let delivery = producer.send(CONVERTED, Some(PARTITION), record).await?;
            Ok::<_, ClientError>(delivery.await.map_err(|error| error.cause)?.offset)
        };
        send(rng.next_u64(), Some(vec![7; 700].into())).await?;
        let key = rng.next_u64();
        let value = send(key, Some("secret".into())).await?;
        model.live.extend(value.map(|value| (key, value)));
        if model.live.len() > LIVE_VALUES
            && let Some((key, value)) = model.live.pop_front()
            && let Some(tombstone) = send(key, None).await?
        {
            model.erasures.push(Erasure { value, tombstone });
        }
        Ok(())
    }

    async fn check_erasures(&self, model: &mut Model) -> Result<(), ClientError> {
        let client = self.connect().await;
        let records = read_all(
            &client,
            CONVERTED,
            PARTITION,
            IsolationLevel::ReadUncommitted,
        )
        .await?;
        let offsets: BTreeSet<_> = records.iter().map(|record| record.offset).collect_btree();
        if let Some(offset) = offsets.intersection(&model.gone).next() {
            self.recorder.violation(format_args!(
                "I20: {CONVERTED}: the erased value at offset {offset} has returned"
            ));
            model.gone.clear();
        }
        // A missing value below the log start offset is not added to `gone`, because a new leader may still have that
        // value.
        let listed = client
            .list_offsets(CONVERTED, &[(PARTITION, OffsetSpec::Earliest)])
            .await?;
        let Some(start) = listed[&PARTITION].map(|listed| listed.offset) else {
            return Ok(());
        };
        let first = offsets.first().map_or(start, |first| start.max(*first));
        let gone = model.erasures.iter().filter(|erasure| {
            erasure.value >= first
                && Some(&erasure.tombstone) < offsets.last()
                && !offsets.contains(&erasure.value)
                && !offsets.contains(&erasure.tombstone)
        });
        model.gone.extend(gone.map(|erasure| erasure.value));
        Ok(())
    }
}
