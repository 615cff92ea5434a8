//! Reading a topic once through a share group, whose members accept every record.
//!
//! The group has the topic's name, and exists only for this pass. The pass ends when every offset has
//! been delivered, or when nothing new arrives within the timeout; the missing records count as lost.

use std::sync::Arc;

use chronik_client::{Acquire, ClientError, GroupOffsets, ShareConsumer};
use chronik_types::{Offset, PartitionId};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::ledger::Tally;
use crate::meter::{DueTimes, Meter};
use crate::run::Context;

/// The default `max.poll.records` of Kafka's Java client.
const RECORDS_PER_POLL: u32 = 500;

/// Creates the group at offset 0, and returns its members once each has an assignment.
pub(crate) async fn join(context: &Context) -> Result<Vec<ShareConsumer>, String> {
    let client = &context.target.client;
    let topic = &context.target.topic;
    let mut offsets = GroupOffsets::new();
    for id in 0..context.target.partitions as i32 {
        offsets.insert((topic.clone(), PartitionId::new(id)), Offset::new(0));
    }
    let created = client.set_share_group_offsets(topic, &offsets).await;
    created.map_err(|error| format!("cannot create a share group: {error}"))?;
    let join = |_| ShareConsumer::join(client.clone(), topic, vec![topic.clone()]);
    let mut members: Vec<_> = (0..context.options.consumers).map(join).collect();
    for member in &mut members {
        let assigned = timeout(context.options.timeout, member.wait_for_assignment()).await;
        let assigned = assigned.map_err(|_| "a member of the share group got no partition")?;
        assigned.map_err(|error| format!("cannot join the share group: {error}"))?;
    }
    Ok(members)
}

/// Reads until `records` different records have arrived, and deletes the group.
pub(crate) async fn read(
    context: &Arc<Context>,
    members: Vec<ShareConsumer>,
    records: u64,
    meter: &Arc<Meter>,
) -> Result<Tally, String> {
    let (tally, mut progress) = watch::channel(Tally::default());
    let stop = watch::Sender::new(false);
    let mut running = JoinSet::new();
    for mut member in members {
        let context = Arc::clone(context);
        let meter = Arc::clone(meter);
        let tally = tally.clone();
        let stop = stop.clone();
        running.spawn(async move {
            let mut stopped = stop.subscribe();
            let consumed = tokio::select! {
                error = consume(&context, &mut member, &tally, &meter) => Err(error),
                _ = stopped.wait_for(|is_stopped| *is_stopped) => Ok(()),
            };
            stop.send_replace(true);
            consumed.and(member.close(context.options.request_timeout).await)
        });
    }
    let complete = async {
        let mut seen = 0;
        while seen < records {
            let advanced = progress.wait_for(|tally| tally.distinct() > seen);
            match timeout(context.options.timeout, advanced).await {
                Ok(Ok(tally)) => seen = tally.distinct(),
                _ => break,
            }
        }
    };
    let mut stopped = stop.subscribe();
    tokio::select! {
        () = complete => {}
        _ = stopped.wait_for(|is_stopped| *is_stopped) => {}
    }
    stop.send_replace(true);
    let consumed: Result<(), _> = running.join_all().await.into_iter().collect();
    let group = &context.target.topic;
    let deleted = context.target.client.delete_group(group).await;
    consumed.map_err(|error| format!("a member of the share group failed: {error}"))?;
    deleted.map_err(|error| format!("cannot delete the share group {group}: {error}"))?;
    Ok(tally.send_replace(Tally::default()))
}

/// Polls and accepts records until an error occurs. The measured latency is the duration of a poll, which includes
/// acknowledging the previous poll's records.
async fn consume(
    context: &Context,
    member: &mut ShareConsumer,
    tally: &watch::Sender<Tally>,
    meter: &Meter,
) -> ClientError {
    loop {
        let sent_ns = context.now_ns();
        let records = match member.poll(Acquire::About(RECORDS_PER_POLL)).await {
            Ok(records) => records,
            Err(error) => return error,
        };
        let received_ns = context.now_ns();
        let mut stamps = Vec::with_capacity(records.len());
        for records in records.chunk_by(|a, b| a.partition == b.partition) {
            let partition = records[0].partition.get().unsigned_abs();
            stamps.extend(records.iter().map(|record| {
                let value = record.value.as_deref().unwrap_or_default();
                context
                    .payloads
                    .read(partition, record.key.as_deref(), value)
            }));
            let due = DueTimes::of(sent_ns, records.len() as u64);
            meter.record(received_ns, partition as usize, &due);
        }
        member.accept(records.len());
        tally.send_modify(|tally| {
            for stamp in stamps {
                match stamp {
                    Some(stamp) => tally.intact(stamp),
                    None => tally.corrupt(1),
                }
            }
        });
    }
}
