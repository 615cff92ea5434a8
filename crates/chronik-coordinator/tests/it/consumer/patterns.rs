//! Subscriptions by regular expression. The shard requests a match from the server, which evaluates the expression.

use chronik_coordinator::PatternMatch;

use super::*;
use crate::bench::seconds;

fn with_pattern(beat: Beat, pattern: &str) -> Beat {
    Beat {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some(pattern.into()),
        ..beat
    }
}

/// Sends a heartbeat. If the shard requests a pattern match, repeats the heartbeat with `topics` as the matching
/// topics.
fn beat_matching(bench: &mut Bench, beat: Beat, topics: Option<&[&str]>) -> String {
    let mut beat = from_wire(beat).unwrap();
    let mut reply = bench.call(Request::ConsumerHeartbeat(beat.clone()));
    let mut prefix = "";
    if let Reply::MatchPattern { pattern, is_new } = reply {
        prefix = if is_new {
            "matched: "
        } else {
            "matched again: "
        };
        beat.matched = Some(PatternMatch {
            pattern,
            metadata_version: bench.cluster.as_ref().unwrap().version(),
            topics: topics.map(|topics| topics.iter().map(|name| (*name).into()).collect()),
        });
        reply = bench.call(Request::ConsumerHeartbeat(beat));
    }
    match reply {
        Reply::ConsumerHeartbeat(response) => format!("{prefix}{}", summary(&response)),
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_expression_is_matched_at_once_and_again_after_the_topics_changed() {
    let mut bench = start(Settings::default());
    let first = Some(&TOPICS[..1]);
    let both = Some(&TOPICS[..2]);
    let joined = beat_matching(&mut bench, with_pattern(join("a"), ".*"), first);
    assert_eq!(joined, "matched: 2 [0, 1, 2, 3]");
    bench.pass(seconds(10));
    assert_eq!(beat_matching(&mut bench, beat("a", 2), first), "2");
    bench.set_cluster([4, 1, 0], Duration::ZERO);
    assert_eq!(
        beat_matching(&mut bench, beat("a", 2), None),
        "matched again: 2"
    );
    assert_eq!(beat_matching(&mut bench, beat("a", 2), both), "2");
    bench.pass(seconds(10));
    let grown = beat_matching(&mut bench, beat("a", 2), both);
    assert_eq!(grown, "matched again: 3 [0, 1, 2, 3, 0]");
    bench.restart();
    let written = bench.log.len();
    assert_eq!(
        beat_matching(&mut bench, beat("a", 3), both),
        "matched again: 3"
    );
    assert_eq!(bench.log.len(), written);
}

#[test]
fn the_result_of_an_expression_is_deleted_with_its_last_subscriber() {
    let mut bench = start(Settings::default());
    let topics = Some(&TOPICS[..1]);
    beat_matching(&mut bench, with_pattern(join("a"), "o.*"), topics);
    assert_eq!(
        beat_matching(&mut bench, with_pattern(join("b"), "o.*"), topics),
        "3 []"
    );
    let is_stored = |bench: &Bench| {
        let mut records = bench.log.iter().rev();
        records
            .find(|record| record.key[1] == 16)
            .unwrap()
            .value
            .is_some()
    };
    assert_eq!(bench.beat(with_pattern(beat("a", 2), "")), "2 []");
    assert!(is_stored(&bench));
    bench.beat(beat("b", -1));
    assert!(!is_stored(&bench));
}
