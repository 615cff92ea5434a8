//! The latest denials of the authorizer, for the console.
//!
//! Upholds invariant I14: the list is bounded, and the audit log truncates the texts and limits the rate of new
//! entries.

use std::collections::VecDeque;
use std::net::IpAddr;

use chronik_types::{Principal, Timestamp};
use serde_json::{Value, json};

const DENIALS_MAX: usize = 200;

/// One denied operation.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Denial {
    pub(super) principal: Principal,
    pub(super) address: IpAddr,
    pub(super) request: &'static str,
    pub(super) operation: &'static str,
    pub(super) resource_type: &'static str,
    pub(super) resource: String,
    /// The ACL that denied the operation, or a note that no ACL allows it.
    pub(super) rule: String,
}

/// The distinct denials, latest first, each with its latest time and its count.
#[derive(Debug, Default)]
pub(super) struct Denials(VecDeque<(Denial, Timestamp, u64)>);

impl Denials {
    pub(super) fn record(&mut self, denial: Denial, now: Timestamp) {
        let known = self.0.iter().position(|(known, ..)| *known == denial);
        let before = known.and_then(|index| self.0.remove(index));
        let count = before.map_or(0, |(.., count)| count) + 1;
        self.0.truncate(DENIALS_MAX - 1);
        self.0.push_front((denial, now, count));
    }

    /// Returns the denials as JSON, limited to one principal if `only` is set.
    pub(super) fn report(&self, only: Option<&Principal>) -> Value {
        let denials = self.0.iter();
        let denials = denials.filter(|(denial, ..)| only.is_none_or(|p| *p == denial.principal));
        let items = denials.map(|(denial, at, count)| {
            json!({
                "at_ms": at.as_millis(),
                "count": count,
                "principal": denial.principal.as_str(),
                "address": denial.address.to_string(),
                "request": denial.request,
                "operation": denial.operation,
                "resource_type": denial.resource_type,
                "resource": denial.resource,
                // The rule is omitted when a client sees only its own denials, because it reveals an ACL that the
                // client may not read.
                "rule": only.is_none().then_some(&denial.rule),
            })
        });
        json!({ "items": items.collect::<Vec<_>>() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_denials_are_counted_and_the_oldest_are_dropped() {
        let mut denials = Denials::default();
        let mut deny = |user: &str, topic: usize| {
            let denial = Denial {
                principal: Principal::user(user),
                address: IpAddr::from([10, 0, 0, 1]),
                request: "Produce",
                operation: "WRITE",
                resource_type: "TOPIC",
                resource: topic.to_string(),
                rule: "no ACL allows it".to_owned(),
            };
            denials.record(denial, Timestamp::from_millis(1));
        };
        (0..500).for_each(|topic| deny("bob", topic));
        (0..3).for_each(|_| deny("alice", 0));
        let all = denials.report(None);
        assert_eq!(all["items"].as_array().unwrap().len(), DENIALS_MAX);
        assert_eq!(all["items"][1]["resource"], "499");
        let own = denials.report(Some(&Principal::user("alice")));
        assert_eq!(own["items"].as_array().unwrap().len(), 1);
        assert_eq!(own["items"][0]["count"], 3);
        assert_eq!(own["items"][0]["rule"], Value::Null);
    }
}
