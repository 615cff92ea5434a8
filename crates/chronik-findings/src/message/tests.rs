//! Tests the requests for each kind of receiver.

use super::*;
use crate::ledger::Ledger;
use crate::{Subject, code};

struct Receiver {
    format: Format,
    ledger: Ledger,
    now: Now,
}

impl Receiver {
    fn new(format: Format) -> Self {
        Self {
            format,
            ledger: Ledger::default(),
            now: Now {
                ms: 1_800_000_000_000,
                interval_ms: 30_000,
            },
        }
    }

    /// Returns the bodies that ten rounds with these findings send.
    fn run(&mut self, findings: &[Finding]) -> Vec<Value> {
        let mut bodies = Vec::new();
        for _ in 0..10 {
            self.now.ms += 30_000;
            self.ledger.update(self.now, findings.to_vec(), |_| true);
            let sender = Sender {
                format: self.format,
                cluster: "prod",
                node: 1,
                bytes_max: text_bytes_max(self.format, ""),
                routing_key: "KEY",
                now: self.now,
            };
            let announced = Vec::from_iter(self.ledger.announced().cloned());
            for request in sender.requests(self.ledger.unsent(self.now), &announced) {
                bodies.extend(
                    request
                        .message
                        .map(|message| serde_json::from_str::<Value>(&message.body).unwrap()),
                );
                self.ledger.mark_sent(self.now, &request.entries);
            }
        }
        bodies
    }
}

fn stuck(group: &str) -> Finding {
    let subject = Subject::Group(group.to_owned());
    Finding::new(
        code::GROUP_STUCK,
        subject.clone(),
        format!("{subject} is stuck"),
    )
}

fn flood() -> Vec<Finding> {
    let mut findings: Vec<_> = (0..1000)
        .map(|n| stuck(&format!("<!channel> @everyone `x`\n{n}")))
        .collect();
    findings.push(Finding::new(code::TOPIC_TYPO, Subject::Cluster, "a typo"));
    findings
}

#[test]
fn a_message_fits_its_receiver_names_every_code_and_pings_no_one() {
    for (format, key, bytes_max, escaped) in [
        (
            Format::Slack,
            "text",
            3900,
            "group &lt;!channel&gt; @\u{200b}everyone \\u{60}x\\u{60}\\n0 is stuck",
        ),
        (
            Format::Discord,
            "content",
            2000,
            "group <!channel> @\u{200b}everyone",
        ),
    ] {
        let bodies = Receiver::new(format).run(&flood());
        let text = bodies[0][key].as_str().unwrap();
        assert!(bodies.len() == 1 && text.len() <= bytes_max, "{text}");
        assert!(
            ["a typo", "more of these kinds", escaped]
                .iter()
                .all(|part| text.contains(part)),
            "{text}"
        );
    }
}

#[test]
fn teams_gets_a_card_within_its_size_limit() {
    let body = &Receiver::new(Format::Teams).run(&flood())[0];
    let attachment = &body["attachments"][0];
    assert_eq!(
        attachment["contentType"],
        "application/vnd.microsoft.card.adaptive"
    );
    assert_eq!(
        attachment["content"]["body"][0]["inlines"][0]["text"],
        "Chronik prod"
    );
    assert!(body.to_string().len() < 28_000 && body.to_string().contains("a typo"));
}

#[test]
fn a_pagerduty_incident_covers_what_started_together_and_ends_with_its_last_finding() {
    let mut receiver = Receiver::new(Format::PagerDuty);
    let mut events = |groups: &[&str]| {
        let findings: Vec<_> = groups.iter().map(|group| stuck(group)).collect();
        let text = |event: &Value, key| {
            event[key]
                .as_str()
                .unwrap()
                .replace("chronik/prod/group_stuck/group ", "")
        };
        let bodies = [receiver.run(&findings), receiver.run(&findings)].concat();
        assert!(bodies.iter().all(|event| event["routing_key"] == "KEY"));
        Vec::from_iter(
            bodies
                .iter()
                .map(|event| text(event, "event_action") + " " + &text(event, "dedup_key")),
        )
    };
    assert_eq!(events(&["a", "b"]), ["trigger a"]);
    assert_eq!(events(&["b"]), [""; 0]);
    assert_eq!(events(&["a", "b"]), ["trigger a/2"]);
    assert_eq!(events(&[]), ["resolve a", "resolve a/2"]);
}

#[test]
fn a_warning_that_becomes_a_problem_gets_a_new_pagerduty_incident() {
    let mut receiver = Receiver::new(Format::PagerDuty);
    let mut finding = stuck("a");
    let mut run = |severity| {
        finding.severity = severity;
        receiver.run(std::slice::from_ref(&finding))
    };
    let warning = run(crate::Severity::Warning);
    let problem = run(crate::Severity::Problem);
    let of_warning = |event: &Value| event["dedup_key"] == warning[0]["dedup_key"];
    let events = problem
        .iter()
        .map(|event| (event["event_action"].as_str().unwrap(), of_warning(event)));
    assert_eq!(
        Vec::from_iter(events),
        [("resolve", true), ("trigger", false)]
    );
}

#[test]
fn a_displaced_alert_is_resolved_in_pagerduty_and_not_mentioned_in_a_chat() {
    let mut findings = vec![stuck("old").since(1)];
    let mut receivers = [Format::PagerDuty, Format::Slack].map(Receiver::new);
    assert!(
        receivers
            .iter_mut()
            .all(|receiver| receiver.run(&findings).len() == 1)
    );
    findings.extend((0..100).map(|n| stuck(&n.to_string()).since(2)));
    let [events, messages] =
        receivers.map(|mut receiver| [receiver.run(&findings), receiver.run(&findings)].concat());
    assert_eq!(
        (events.len(), &events[1]["event_action"]),
        (2, &json!("resolve"))
    );
    assert!(messages.len() == 1 && !messages[0].to_string().contains("RESOLVED"));
}

#[test]
fn alertmanager_gets_an_open_alert_in_every_round_and_then_its_end() {
    let mut receiver = Receiver::new(Format::Alertmanager);
    let firing = receiver.run(&[stuck("a")]);
    assert_eq!(firing.len(), 10);
    assert_eq!(firing[9][0]["labels"]["subject"], "group a");
    assert_eq!(firing[9][0]["startsAt"], "2027-01-15T08:00:30.000Z");
    assert_eq!(firing[9][0]["endsAt"], "2027-01-15T14:05:00.000Z");
    let ending = receiver.run(&[]);
    let last = &ending.last().unwrap()[0];
    assert_eq!(
        (&last["labels"], last["endsAt"].as_str()),
        (&firing[0][0]["labels"], Some("2027-01-15T08:07:00.000Z"))
    );
    assert_eq!(receiver.run(&[]).len(), 0);
}

#[test]
fn the_receiver_is_recognized_by_its_url() {
    for (host, path, format) in [
        ("discord.com", "/api/webhooks/1/x", Format::Discord),
        ("discord.com", "/api/webhooks/1/x/slack", Format::Slack),
        (
            "prod-1.westeurope.logic.azure.com",
            "/workflows/x?sig=y",
            Format::Teams,
        ),
        (
            "x.environment.api.powerplatform.com",
            "/powerautomate/x",
            Format::Teams,
        ),
        (
            "events.eu.pagerduty.com",
            "/v2/enqueue?routing_key=KEY",
            Format::PagerDuty,
        ),
        ("monitoring", "/prefix/api/v2/alerts", Format::Alertmanager),
        ("notpagerduty.com", "/", Format::Json),
    ] {
        assert_eq!(
            Format::of("auto", host, &format!("https://{host}{path}")),
            format,
            "{host}"
        );
    }
    for url in [
        "https://pd/v2/enqueue?routing_key=KEY",
        "https://pd/integration/KEY/enqueue",
    ] {
        assert_eq!(
            Format::PagerDuty.destination(url),
            ("https://pd/v2/enqueue".to_owned(), Some("KEY".to_owned()))
        );
    }
}
