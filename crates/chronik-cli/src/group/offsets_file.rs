//! A group's offsets as CSV, in the format of `kafka-consumer-groups --export`: lines of `topic,partition,offset`. The
//! lines of an export of several groups begin with the group.

use std::collections::BTreeMap;

use chronik_client::lag::NamedPartition;
use chronik_client::{Client, ResetPlan, ResetTarget};
use chronik_io::text::decode_config;
use chronik_types::{Offset, PartitionId};

use crate::output::Output;
use crate::{Failure, Outcome, cluster, failure, text_file};

type Offsets = BTreeMap<NamedPartition, i64>;

pub(super) fn read(path: &str, group: &str) -> Result<Offsets, String> {
    parse(&text_file::read(path, decode_config)?, group).map_err(|why| format!("{path}: {why}"))
}

fn parse(text: &str, group: &str) -> Result<Offsets, String> {
    let mut offsets = Offsets::new();
    // Spreadsheets in many countries separate fields with semicolons. Only a group's name can contain a separator.
    let delimiter = text.bytes().rfind(|byte| b",;".contains(byte));
    let mut reader = csv::ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .trim(csv::Trim::All)
        .delimiter(delimiter.unwrap_or(b','))
        .from_reader(text.as_bytes());
    for record in reader.records() {
        let record = record.map_err(|error| error.to_string())?;
        // The reader skips blank lines, and counts them as part of the next record.
        let number = || {
            let start = record.position().map_or(0, csv::Position::byte);
            let rest = text
                .get(usize::try_from(start).unwrap_or(0)..)
                .unwrap_or_default();
            text[..text.len() - rest.trim_start().len()]
                .split('\n')
                .count()
        };
        let fields = record.iter().map(|field| field.trim_matches('"'));
        let fields: Vec<_> = fields.collect();
        let used = fields.iter().rposition(|field| !field.is_empty());
        let Some(last) = used else { continue };
        let invalid = || format!("line {} is not TOPIC,PARTITION,OFFSET", number());
        let [ref of_group @ .., topic, partition, offset] = fields[..=last] else {
            return Err(invalid());
        };
        let is_header = offsets.is_empty() && partition.eq_ignore_ascii_case("partition");
        if is_header || (!of_group.is_empty() && of_group.join(",") != group) {
            continue;
        }
        let (Ok(partition @ 0..), Ok(offset @ 0..)) = (partition.parse(), offset.parse()) else {
            return Err(invalid());
        };
        if offsets
            .insert((topic.to_owned(), PartitionId::new(partition)), offset)
            .is_some_and(|earlier| earlier != offset)
        {
            return Err(format!(
                "line {} has a second offset for {topic}-{partition}",
                number()
            ));
        }
    }
    if offsets.is_empty() {
        return Err(format!("the file has no offsets for group {group}"));
    }
    Ok(offsets)
}

pub(super) async fn plan(
    client: &Client,
    group: &str,
    offsets: &Offsets,
) -> Result<ResetPlan, Failure> {
    let mut scope = BTreeMap::<_, Vec<_>>::new();
    for (topic, partition) in offsets.keys() {
        scope.entry(topic.clone()).or_default().push(*partition);
    }
    let scope: Vec<_> = scope
        .into_iter()
        .map(|(topic, ids)| (topic, Some(ids)))
        .collect();
    let mut plan = match client
        .plan_reset(group, Some(&scope), ResetTarget::Earliest)
        .await
    {
        Ok(plan) => plan,
        Err(error) => return Err(cluster::explain_existing(client, &error).await),
    };
    for (key, requested) in offsets {
        let planned = plan
            .offsets
            .get_mut(key)
            .ok_or_else(|| failure(format!("cannot read the offsets of {}-{}", key.0, key.1)))?;
        let end = planned.offset.get() + planned.lag;
        planned.requested = *requested;
        planned.offset = Offset::new(end.min(*requested)).max(planned.offset);
        planned.lag = end - planned.offset.get();
    }
    Ok(plan)
}

pub(super) fn print(plan: &ResetPlan) -> Outcome {
    if plan.offsets.is_empty() {
        return Err(failure(
            "nothing to export: the group has no committed offsets for these partitions",
        ));
    }
    let mut out = Output::new();
    for ((topic, partition), planned) in &plan.offsets {
        out.document(&format!("{topic},{partition},{}", planned.offset))?;
    }
    out.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kafkas_exports_and_a_spreadsheets_file_are_read() {
        let expected = Ok(Offsets::from([(
            ("orders".to_owned(), PartitionId::new(1)),
            7,
        )]));
        for text in [
            "orders,1,7\n\n",
            "a,b, \"orders\", 1, 7",
            "orders,1,7,\n,,,\n",
            "\"a,b\",orders,1,7\nother,orders,1,9",
            "Topic;Partition;Offset\n\"orders\"; 1; 7",
        ] {
            assert_eq!(parse(text, "a,b"), expected, "{text}");
        }
        for text in [
            "",
            "orders,1",
            "orders,1,-1",
            "orders,1,7\norders,1,8",
            "other,orders,1,9",
        ] {
            assert!(parse(text, "a,b").is_err(), "{text}");
        }
        let error = parse("orders,0,7\n\n\norders,1,x,\n", "a").unwrap_err();
        assert_eq!(error, "line 4 is not TOPIC,PARTITION,OFFSET");
    }
}
