//! Matches a consumer's regular expression against the topic names, at a bounded cost (invariant I14).
//!
//! Matching takes time linear in the length of the topic names. Three more limits bound the cost: the expression has a
//! maximum size, matching has a deadline, and a node matches only one expression at a time. Matching runs outside the
//! coordinator's task.

use std::sync::LazyLock;
use std::time::Duration;

use chronik_coordinator::{PatternMatch, Refusal};
use chronik_io::task;
use chronik_protocol::Str;
use chronik_regex::{Dialect, translate};
use chronik_types::{AnyError, ErrorCode, LogIndex};
use regex::bytes::{Regex, RegexBuilder};

use super::super::Context;

const PATTERN_BYTES_MAX: usize = 16 << 10;
const COMPILED_BYTES_MAX: usize = 1 << 20;
/// The time limit for each of two steps: waiting until other expressions have been matched, and matching this
/// expression.
const TIME_MAX: Duration = Duration::from_secs(2);

/// Matches an expression against the topics. If matching fails and the expression is new (`is_new`), returns the error.
/// If matching fails and the group already uses the expression, only logs a warning, and the group keeps its current
/// topics.
pub(super) async fn match_topics(
    context: &Context,
    group: &str,
    pattern: Str,
    is_new: bool,
) -> Result<PatternMatch, Refusal> {
    let version = context.node.image().applied().map_or(0, LogIndex::get);
    let (metadata_version, topics) = match run(context, pattern.clone()).await {
        Ok(topics) => (version, Some(topics)),
        Err(refusal) if is_new => return Err(refusal),
        Err(refusal) => {
            tracing::warn!(
                event = "group_regex_not_matched",
                ?group,
                error = ?refusal.message,
                "cannot match the regular expression of a consumer group again; the group keeps its topics for now"
            );
            (0, None)
        }
    };
    Ok(PatternMatch {
        pattern,
        metadata_version,
        topics,
    })
}

async fn run(context: &Context, pattern: Str) -> Result<Vec<Str>, Refusal> {
    let permit = tokio::time::timeout(TIME_MAX, context.node.groups.wait_for_matcher()).await;
    let permit = permit.map_err(|_| {
        let message = "The coordinator is busy with other regular expressions.";
        Refusal::new(ErrorCode::CoordinatorLoadInProgress, message)
    })?;
    let context = context.clone();
    let matched = task::blocking(move || {
        // Move the permit into the blocking task, because that task keeps running even if the client disconnects.
        let _permit = permit;
        let clock = &context.node.env.clock;
        let image = context.node.image();
        let regex = compile(&pattern).map_err(|why| {
            let message = format!("SubscribedTopicRegex is not a valid regular expression: {why}.");
            Refusal::new(ErrorCode::InvalidRegularExpression, message)
        })?;
        let deadline = clock.now() + TIME_MAX;
        let mut topics = Vec::new();
        for topic in context.visible_topics(&image) {
            if clock.now() > deadline {
                // Return a retriable error, because matching may have been slow only because the machine is busy.
                let message = format!(
                    "Matching the topics took more than {TIME_MAX:?}. If this persists, simplify the regular \
                     expression."
                );
                return Err(Refusal::new(ErrorCode::CoordinatorLoadInProgress, message));
            }
            let name = topic.name.as_str();
            topics.extend(regex.is_match(name.as_bytes()).then(|| Str::from(name)));
        }
        Ok(topics)
    });
    matched.await
}

/// Captures named character classes such as `\d` and `\p{L}`. It also consumes escaped backslashes, so that the second
/// backslash in `\\d` is not mistaken for the start of a class.
static NAMED_CLASS: LazyLock<regex::Regex> = LazyLock::new(|| {
    regex::Regex::new(r"\\\\|(\\[dDsSwW]|\\[pP]\{[A-Za-z_]+\})").expect("the expression is valid")
});

/// Compiles an expression that must match a whole name.
fn compile(pattern: &str) -> Result<Regex, AnyError> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(format!("it is longer than {PATTERN_BYTES_MAX} bytes").into());
    }
    let build = |text: &str, is_unicode| {
        let mut builder = RegexBuilder::new(text);
        builder.unicode(is_unicode).size_limit(COMPILED_BYTES_MAX);
        // The last line of a syntax error is its cause.
        let cause = |text: String| text.lines().last().unwrap_or_default().to_owned();
        builder
            .build()
            .map_err(|error| cause(error.to_string()).trim_end_matches('.').to_owned())
    };
    // Topic names are ASCII, and Unicode makes compiled character classes far larger. So Unicode is enabled only if the
    // pattern does not compile without it, and named classes are restricted to ASCII.
    let build = |text: &str| build(text, false).or_else(|_| build(text, true));
    let pattern = translate(pattern, Dialect::Re2);
    let pattern =
        NAMED_CLASS.replace_all(&pattern, |found: &regex::Captures<'_>| match found.get(1) {
            Some(class) => format!("[{}&&[:ascii:]]", class.as_str()),
            None => found[0].to_owned(),
        });
    // Compile the pattern without the enclosing parentheses first. An invalid pattern such as `a)(b` would become valid
    // inside them.
    build(&pattern)?;
    Ok(build(&format!("^(?:{pattern})$"))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expression_must_match_the_whole_name() {
        let matches = |pattern, name: &str| compile(pattern).unwrap().is_match(name.as_bytes());
        assert!(matches(r"^orders-\d+", "orders-12"));
        assert!(!matches("^orders", "orders-12"));
        assert!(!matches("a|b", "ab"));
        assert!(matches(r"(?i)\Qa.b\E\..*", "A.B.c"));
        assert!(!matches(r"\Qa.b", "a-b"));
        assert!(matches(r"orders-[\w-.]+", "orders-eu.west-1"));
        assert!(matches(r"[\p{Ll}é]+\d{1,249}", "orders1"));
        assert!(matches(r"[\p{L}\d._-]{1,249}\PL", "orders-1"));
        assert!(!matches("(a+)+b", &"a".repeat(249)));
    }

    #[test]
    fn an_invalid_or_huge_expression_is_refused_with_its_cause() {
        for (pattern, cause) in [
            ("[", "unclosed character class"),
            ("a)(b", "unopened group"),
            ("(?!a)b", "look-around"),
            ("((a{100}){100}){100}", "size limit"),
            (&"a".repeat(PATTERN_BYTES_MAX + 1), "longer than"),
        ] {
            let error = compile(pattern).unwrap_err();
            assert!(error.to_string().contains(cause), "{error}");
        }
    }
}
