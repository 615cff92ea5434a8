//! Hides the reason that a client gave for joining or leaving a group, if the reason names a topic that the viewing
//! user may not describe.
//!
//! A reason is free text, and the Java consumer puts topic names into it. Every word of the reason is therefore checked
//! against the ACLs as if it were a topic name, even if no such topic exists or the topic has been deleted. Checking
//! only the names of existing topics would reveal which topics exist.

/// The prefix of the client's reason in the text of a group event.
const MARK: &str = "client reason: ";

/// If an event's text is longer than this many bytes, the reason in the text may have been truncated.
const TRUNCATED_BYTES_MIN: usize = 256;

/// The prefixes of the Java consumer's reasons. They contain no topic names, so any user may see them.
const KNOWN: [&str; 12] = [
    "not provided",
    "consumer poll timeout has expired",
    "the consumer is being closed",
    "the consumer unsubscribed from all topics",
    "group is already rebalancing",
    "cached metadata has changed",
    "the subscription has changed",
    "need to revoke partitions",
    "need to re-join with the given member-id",
    "rebalance failed",
    "rebalance enforced by user",
    "triggered followup rebalance",
];

/// Returns the text of an event as a user may see it. `may_describe` returns whether the user may describe a topic.
pub(crate) fn shown(event: &str, may_describe: impl Fn(&str) -> bool) -> String {
    let Some((before, reason)) = event.split_once(MARK) else {
        return event.to_owned();
    };
    // A long text may be truncated inside a topic name. The last word is dropped, because a partial name would be
    // authorized as a different topic.
    let reason = if event.len() > TRUNCATED_BYTES_MIN {
        reason.trim_end_matches(is_in_name)
    } else {
        reason
    };
    if possible_topics(reason).all(may_describe) {
        return format!("{before}{MARK}{reason}");
    }
    match KNOWN.into_iter().find(|known| reason.starts_with(known)) {
        Some(known) => format!("{before}{MARK}{known}"),
        None => format!("{before}{MARK}hidden, because it may name topics"),
    }
}

/// Returns each word of a text, both as it is and without a partition suffix such as `-0`.
fn possible_topics(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c| !is_in_name(c));
    let names = words.flat_map(|word| [word, word.rsplit_once('-').map_or("", |(topic, _)| topic)]);
    names.filter(|name| !name.is_empty())
}

fn is_in_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || "._-".contains(c)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_shown_whole_only_if_each_of_its_words_may_be_described() {
        let hides_secret = |reason: &str| {
            let text = shown(&format!("new member m; {MARK}{reason}"), |name| {
                name != "secret"
            });
            text.strip_prefix("new member m; client reason: ")
                .unwrap()
                .to_owned()
        };
        for (reason, seen) in [
            (
                "the subscription has changed from [a] to [b]",
                "the subscription has changed from [a] to [b]",
            ),
            (
                "cached metadata has changed from (version1: {secret=3})",
                "cached metadata has changed",
            ),
            (
                "need to revoke partitions [secret-0] and re-join",
                "need to revoke partitions",
            ),
            ("now reading secret", "hidden, because it may name topics"),
        ] {
            assert_eq!(hides_secret(reason), seen);
        }
        let words = "a ".repeat(126);
        assert_eq!(hides_secret(&format!("{words}secr")), words);
        assert_eq!(shown("the group is empty", |_| false), "the group is empty");
    }
}
