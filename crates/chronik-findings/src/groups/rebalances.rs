//! Distinguishes a rebalance loop from a deployment, using the coordinator's events.
//!
//! In a deployment each member is replaced once. In a loop, a member that has just joined leaves, and so does its
//! successor.

use std::collections::BTreeSet;

use chronik_types::group_event::{
    MEMBER, REBALANCE_STARTED, REBALANCE_TIMEOUT, STATIC_MEMBER, TIMED_OUT, is_departure,
    parse_joined,
};

use super::GroupSample;
use crate::text::{argument, plain, span};
use crate::{Finding, Now, Subject, code};

/// The period whose events are examined, in evaluation rounds. It is six times the default `max.poll.interval.ms`, so
/// that it always covers three members that each join and then time out.
pub(super) const WINDOW: i64 = 60;
/// A loop is reported once this many members have joined and left, one after another. A deployment that is rolled back
/// produces only two.
const SUCCESSIONS: usize = 3;
/// Without membership changes, a loop is reported if rebalances started in at least this many different evaluation
/// rounds.
const REBALANCING_ROUNDS_MIN: usize = 8;
/// Without membership changes, a loop is also reported after this many rebalances, however short the time that they
/// span.
const LOOP_REBALANCES: usize = 20;
/// The number of evaluation rounds for which a rebalance, or a moment without lag, counts as recent.
const RECENT_ROUNDS: i64 = 6;
/// A loop without membership changes is only a note if the group was caught up at some point in this many evaluation
/// rounds.
const CAUGHT_UP_ROUNDS: i64 = 10;
/// A loop has ended when the time since the last member left exceeds both the loop's duration and this many evaluation
/// rounds.
const QUIET_ROUNDS_MIN: i64 = 4;
/// Clients use this word in their reason for leaving when `max.poll.interval.ms` has expired.
const SLOW_POLL: &str = "poll";

/// The period between a member's joining and its leaving.
struct Membership<'a> {
    joined_ms: i64,
    left_ms: i64,
    client: &'a str,
    how: &'a str,
}

/// Strips the client-supplied reason from an event, because it may name topics that the user who sees the finding may
/// not describe.
fn without_client_reason(event: &str) -> String {
    plain(
        event
            .split(crate::events::CLIENT_REASON)
            .next()
            .unwrap_or(event),
    )
}

/// The longest chain of memberships in which each one began after the previous one had ended.
fn successions(events: &[(i64, String)]) -> Vec<Membership<'_>> {
    let mut present = Vec::new();
    let mut memberships = Vec::new();
    for (at_ms, event) in events {
        present.extend(parse_joined(event).map(|(member, client)| (member, client, *at_ms)));
        let ended = present.iter().find_map(|&(member, client, joined_ms)| {
            let how = event.strip_prefix(member).filter(|how| is_departure(how))?;
            Some(Membership {
                joined_ms,
                left_ms: *at_ms,
                client,
                how,
            })
        });
        if let Some(membership) = ended {
            memberships.push(membership);
            present.clear();
        }
    }
    memberships
}

pub(super) fn has_departure(group: &GroupSample, since_ms: i64) -> bool {
    group.events.iter().any(|(at_ms, event)| {
        *at_ms >= since_ms
            && event.starts_with(MEMBER)
            && event
                .match_indices(' ')
                .any(|(index, _)| is_departure(&event[index + 1..]))
    })
}

pub(super) fn evaluate(now: Now, group: &GroupSample, caught_up_ms: i64) -> Option<Finding> {
    let events = &group.events[group
        .events
        .partition_point(|(at_ms, _)| !now.is_within(WINDOW, *at_ms))..];
    let subject = Subject::Group(group.name.clone());
    let finding = |cause: String, advice: &str| {
        let remedy = format!(
            "{advice}; `chronik group describe {} --events` lists the rebalances",
            argument(&group.name)
        );
        Finding::new(
            code::REBALANCE_LOOP,
            subject.clone(),
            format!("{subject} keeps rebalancing: {cause}"),
        )
        .with_remedy(remedy)
    };
    let memberships = successions(events);
    let Some([first, .., last]) = memberships.last_chunk::<SUCCESSIONS>() else {
        let starts = events.iter().rev().take_while(|(_, event)| {
            !event.starts_with(MEMBER) && !event.starts_with(STATIC_MEMBER)
        });
        let starts: Vec<_> = starts
            .filter_map(|(at_ms, event)| Some((*at_ms, event.strip_prefix(REBALANCE_STARTED)?)))
            .collect();
        let rounds: BTreeSet<_> = starts
            .iter()
            .map(|(at_ms, _)| at_ms / now.interval_ms)
            .collect();
        let (_, reason) = starts.first().filter(|(at_ms, _)| {
            now.is_within(RECENT_ROUNDS, *at_ms)
                && (rounds.len() >= REBALANCING_ROUNDS_MIN || starts.len() >= LOOP_REBALANCES)
        })?;
        let found = finding(
            format!("the latest reason is: {}", without_client_reason(reason)),
            "check whether the consumers keep changing their subscriptions",
        );
        return Some(found.as_note_if(now.is_within(CAUGHT_UP_ROUNDS, caught_up_ms)));
    };
    let lasted = last.left_ms - first.joined_ms;
    if now.since(last.left_ms) > lasted.max(now.rounds(QUIET_ROUNDS_MIN)) {
        return None;
    }
    let is_slow = [SLOW_POLL, REBALANCE_TIMEOUT]
        .iter()
        .any(|words| last.how.contains(words));
    let advice = match last.how {
        _ if is_slow => {
            "a batch takes longer than max.poll.interval.ms: raise that setting, or lower max.poll.records"
        }
        TIMED_OUT => {
            "the consumer stops sending heartbeats: check for crashes and long pauses, or raise the session timeout"
        }
        _ => code::REBALANCE_LOOP.remedy,
    };
    let cause = format!(
        "members joined and left {SUCCESSIONS} times in {}; the last, client {}, stayed for {} ({})",
        span(lasted),
        plain(&last.client.replace(" at /", " at ")),
        span(last.left_ms - last.joined_ms),
        without_client_reason(last.how)
    );
    // Report only a note if the group keeps up and its members do not time out on slow polls. Such a group is probably
    // a job that runs every minute, or an autoscaler adds and removes its consumers.
    let keeps_up = caught_up_ms > first.joined_ms.min(now.ms - now.rounds(RECENT_ROUNDS));
    Some(
        finding(cause, advice)
            .since(memberships[0].joined_ms)
            .as_note_if(keeps_up && !is_slow),
    )
}
