//! Generates `docs/configurations.md` from the tables of settings, and fails when that page is out of
//! date.

use std::collections::BTreeMap;

use chronik_config::{
    BROKER_CONFIGS, CLIENT_METRICS_CONFIGS, Effect, GROUP_CONFIGS, Kind, SETTINGS, Setting,
    TOPIC_CONFIGS, broker_config, is_listed_only_when_set, subjects,
};

const INTRODUCTION: &str = r#"# Settings

<!-- Generated from the tables of settings. Update with: UPDATE_EXPECT=1 cargo t -p chronik-settings reference -->

Settings have their Kafka names; those that only Chronik has start with `chronik.`.

| To set | Use |
|---|---|
| a node setting at startup | a flag of `chronik start`, an environment variable, or the file of `--config FILE` |
| a node setting without a restart | `chronik config set --cluster NAME=VALUE`, or `--broker ID` for one broker |
| a topic setting | `chronik config set --topic TOPIC NAME=VALUE`, or `--config NAME=VALUE` of `chronik topic create` |
| a group setting | `chronik config set --group GROUP NAME=VALUE` |

Precedence, highest first: topic, `--broker`, `--cluster`, flag, `CHRONIK_*` variable, `KAFKA_*` variable, file, default.

The TOML key is the setting's name. Write lists as arrays or comma-separated strings:

```toml
node.id = 1
listeners = ["0.0.0.0:9092"]
log.cleaner.min.cleanable.ratio = 0.3
log.retention.ms = "7d"
```

| Value | Accepted forms |
|---|---|
| time | a number in the unit of the setting's name, or with `ms`, `s`, `m`, `h`, `d` or `w` |
| size | bytes, or with `KiB`, `MiB`, `GiB`, `TiB` (powers of 1024) or `KB`, `MB`, `GB`, `TB` (powers of 1000) |
| boolean, or one of several words | any case |
| path | `~` is the home directory; variables such as `$HOME` are rejected |

Units work wherever a value is set, also through Kafka's tools. Kafka's `log.retention.minutes`, `log.retention.hours`,
`log.roll.hours`, `log.roll.jitter.hours`, `log.dir` and `broker.id` are aliases; within one source, the smaller unit wins.
A listener can have its own `ssl.*` and `sasl.*` values: prefix the name with `listener.name.LISTENER.`, or the variable with
`CHRONIK_LISTENER_NAME_LISTENER_`. `chronik start --set NAME=VALUE` sets any setting except a secret, because other users can read a
command line.
A node also reads [Kafka's files and variables](operations.md#use-a-kafka-configuration).

`chronik config check FILE` validates a file, `chronik config import server.properties` converts a Kafka broker's
file, and `chronik config describe` shows the current values and their sources.

## Node settings

Each setting has its allowed values, its default, and its flag and variable. "Live" means that `chronik config set`
changes it without a restart. Where Kafka 4.4.0 has a different default, that is given too.
"#;

const WITHOUT_EFFECT: &str = "
## Kafka settings without effect

These are reported by DescribeConfigs and `chronik config describe --all`, so that Kafka tools keep working. Those
that Kafka can change at run time are validated and stored.
A node's TOML file rejects them, except for the aliases above and the
[listener and quorum settings](operations.md#use-a-kafka-configuration) that a node translates at startup.
";

/// Kafka's defaults for the settings whose default differs in Chronik.
const KAFKA_DEFAULTS: &[(&str, &str)] = &[
    ("advertised.listeners", "none"),
    ("broker.heartbeat.interval.ms", "`2000`"),
    ("broker.session.timeout.ms", "`9000`"),
    ("default.replication.factor", "`1`"),
    ("group.share.delivery.count.limit", "`5`"),
    ("listeners", "`PLAINTEXT://:9092`"),
    ("log.cleaner.io.max.bytes.per.second", "unlimited"),
    ("log.dirs", "none"),
    ("min.insync.replicas", "`1`"),
    ("node.id", "none"),
    ("sasl.enabled.mechanisms", "`GSSAPI`"),
    ("share.delivery.count.limit", "`5`"),
    ("share.isolation.level", "`read_uncommitted`"),
    ("transaction.state.log.min.isr", "`2`"),
];

fn page() -> String {
    [INTRODUCTION, &nodes(), &topics(), &groups(), &no_effect()].concat()
}

/// One setting's line. Empty facts are left out.
fn item(name: &str, facts: &[&str], doc: &str) -> String {
    let mut facts = facts.to_vec();
    facts.retain(|fact| !fact.is_empty());
    format!("- `{name}`: {doc} [{}]\n", facts.join("; ")).replace(" []", "")
}

fn nodes() -> String {
    let mut text = String::new();
    for title in subjects().filter(|title| SETTINGS.iter().any(|s| s.subject == *title)) {
        text += &format!("\n### {title}\n\n");
        for setting in SETTINGS.iter().filter(|s| s.subject == title) {
            let flag = setting.flag.map(|flag| format!("`--{flag}`"));
            let facts = [
                &values(setting),
                &default(setting.name, setting.default, setting.doc),
                &flag.unwrap_or_default(),
                &format!("`{}`", setting.variable()),
                live(setting.name),
            ];
            text += &item(setting.name, &facts, setting.doc);
        }
        let dynamic_only = BROKER_CONFIGS.iter().filter(|c| c.is_cluster_only);
        for config in dynamic_only.filter(|c| c.subject == title) {
            let facts: [&str; 3] = [
                &config.config_type.name().to_lowercase(),
                &default(config.name, config.default, config.doc),
                if is_listed_only_when_set(config.name) {
                    "only live"
                } else {
                    "only live, with `--cluster`"
                },
            ];
            text += &item(config.name, &facts, config.doc);
        }
    }
    text
}

/// The default, unless there is none or the description has it.
fn default(name: &str, value: &str, doc: &str) -> String {
    let has_value = !value.is_empty() && !doc.contains("Default: ");
    let kafka = KAFKA_DEFAULTS.iter().find(|(of, _)| *of == name);
    match (has_value, kafka) {
        (true, Some((_, kafka))) => format!("default `{value}` (Kafka: {kafka})"),
        (true, None) => format!("default `{value}`"),
        (false, Some((_, kafka))) => format!("Kafka's default: {kafka}"),
        (false, None) => String::new(),
    }
}

fn values(setting: &Setting) -> String {
    let type_name = setting.config_type.name().to_lowercase();
    match setting.kind {
        Kind::Int(min, max) | Kind::Double(min, max) if max < i64::from(i32::MAX) => {
            format!("{min} to {max}")
        }
        Kind::Int(min, _) if min > i64::MIN => format!("{type_name} from {min}"),
        Kind::Choice(words) | Kind::ListOf(words) => {
            let words = words.split('|').filter(|word| !word.is_empty());
            let words: Vec<_> = words.map(|word| format!("`{word}`")).collect();
            words.join(", ")
        }
        Kind::Endpoints => "`HOST:PORT`".to_owned(),
        Kind::Voters => "`ID@HOST:PORT,...`".to_owned(),
        Kind::Path => "path".to_owned(),
        _ => type_name,
    }
}

fn live(name: &str) -> &'static str {
    match name {
        "chronik.log.level" => "live as `broker-loggers` with `kafka-configs`",
        "advertised.listeners" => "live with `--broker`",
        "chronik.durability" => "live for a topic",
        "min.insync.replicas" => "live with `--cluster`",
        _ if broker_config(name).is_some_and(|row| row.effect == Effect::Dynamic) => "live",
        _ => "",
    }
}

fn inherits(name: Option<&str>) -> String {
    name.map(|name| format!("inherits `{name}`"))
        .unwrap_or_default()
}

fn topics() -> String {
    let mut text = "\n## Topic settings\n\n\
        A change takes effect immediately. A topic that sets no value inherits the node setting.\n\n"
        .to_owned();
    let effective = TOPIC_CONFIGS.iter();
    for config in effective.filter(|config| config.effect == Effect::Dynamic) {
        let inherited = config.broker_synonym.unwrap_or(config.name);
        let is_effective = Setting::by_name(inherited).is_some()
            || broker_config(inherited).is_some_and(|row| row.is_cluster_only);
        let facts: [&str; 3] = [
            &config.config_type.name().to_lowercase(),
            &default(config.name, config.default, config.doc),
            &inherits(is_effective.then_some(inherited)),
        ];
        text += &item(config.name, &facts, config.doc);
    }
    text
}

fn groups() -> String {
    let mut text = "\n## Group settings\n\n\
        These apply to [consumer and Streams groups](consumer-groups.md#timeouts) and to \
        [share groups](share-groups.md), from each member's next request.\n\n"
        .to_owned();
    for config in GROUP_CONFIGS.iter() {
        let default = default(config.name, config.default, config.doc);
        let inherits = inherits(config.broker_synonym);
        text += &item(config.name, &[&default, &inherits], config.doc);
    }
    text += "\n## Client metrics subscriptions\n\n\
        They select the [metrics that clients push](monitoring.md#client-metrics).\n\n";
    for config in CLIENT_METRICS_CONFIGS.iter() {
        let default = default(config.name, config.default, config.doc);
        text += &item(config.name, &[&default], config.doc);
    }
    text
}

fn no_effect() -> String {
    let brokers = BROKER_CONFIGS.iter().map(|c| (c.name, c.effect));
    let topics = TOPIC_CONFIGS.iter().map(|c| (c.name, c.effect));
    [
        WITHOUT_EFFECT,
        &by_reason("Broker", brokers),
        &by_reason("Topic", topics),
    ]
    .concat()
}

/// Lists the settings without effect: one list item per reason, with the names that the reason applies to.
fn by_reason(title: &str, configs: impl Iterator<Item = (&'static str, Effect)>) -> String {
    let mut names: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, effect) in configs {
        if let Effect::None(reason) = effect {
            names.entry(reason).or_default().push(name);
        }
    }
    let mut text = format!("\n### {title}\n\n");
    for (reason, names) in names {
        text += &format!("- `{}`: No effect: {reason}.\n", names.join("`, `"));
    }
    text
}

#[test]
fn the_reference_page_lists_every_setting() {
    let page = page();
    let brokers = BROKER_CONFIGS.iter().map(|config| config.name);
    let topics = TOPIC_CONFIGS.iter().map(|config| config.name);
    let nodes = SETTINGS.iter().map(|setting| setting.name);
    for name in brokers.chain(topics).chain(nodes) {
        assert!(page.contains(&format!("`{name}`")), "{name}");
    }
    expect_test::expect_file!["../../../docs/configurations.md"].assert_eq(&page);
}
