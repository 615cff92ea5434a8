//! Passes each log line that has an event name to the node. The node keeps some of these events for `chronik cluster
//! events`.

use std::fmt;
use std::sync::Arc;

use chronik_findings::events::{Event, TEXT_CHARS_MAX, is_kept};
use chronik_findings::text::cut;
use chronik_io::Clock;
use chronik_server::EventLog;
use tracing::field::{Field, Visit};
use tracing::{Level, Subscriber};
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::{Context, Layer};
use tracing_subscriber::registry::LookupSpan;

pub(super) fn layer<S: Subscriber + for<'a> LookupSpan<'a>>(log: Arc<EventLog>) -> impl Layer<S> {
    let is_named = filter_fn(|line| {
        line.is_event()
            && *line.level() <= Level::INFO
            && line.target().starts_with("chronik")
            && line.fields().field("event").is_some()
    });
    EventLogLayer {
        log,
        clock: Clock::real(),
    }
    .with_filter(is_named.with_max_level_hint(Level::INFO))
}

struct EventLogLayer {
    log: Arc<EventLog>,
    clock: Clock,
}

impl<S: Subscriber> Layer<S> for EventLogLayer {
    fn on_event(&self, line: &tracing::Event<'_>, _: Context<'_, S>) {
        let level = *line.metadata().level();
        let mut fields = Fields(Event {
            at_ms: self.clock.wall().as_millis(),
            level: level.as_str().to_lowercase(),
            ..Event::default()
        });
        line.record(&mut fields);
        if level <= Level::WARN || is_kept(&fields.0.kind) {
            self.log.push(fields.0);
        }
    }
}

struct Fields(Event);

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        let value = cut(value, TEXT_CHARS_MAX);
        match field.name() {
            "event" => self.0.kind = value,
            "message" => self.0.message = value,
            name => drop(self.0.fields.insert(name.to_owned(), value)),
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.record_str(field, &format!("{value:?}"));
    }
}
