//! Copies the log lines of the simulated nodes into the run's event log.
//!
//! turmoil runs each host within a span that carries the host's name. Out of scope: all other spans.

use std::fmt::{Debug, Write as _};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

use crate::recorder::Recorder;

/// The tracing subscriber of the thread that runs a simulation.
pub(crate) struct NodeLog {
    recorder: Recorder,
    level: Level,
    hosts: Mutex<Hosts>,
}

#[derive(Default)]
struct Hosts {
    /// The host names. A span's id is the index of its host in this list, plus 1.
    names: Vec<String>,
    current: u64,
}

impl NodeLog {
    pub(crate) fn new(recorder: &Recorder, level: Level) -> Self {
        Self {
            recorder: recorder.clone(),
            level,
            hosts: Mutex::default(),
        }
    }

    fn hosts(&self) -> MutexGuard<'_, Hosts> {
        self.hosts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Subscriber for NodeLog {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        if metadata.is_span() {
            return metadata.name() == "node" && metadata.target().starts_with("turmoil");
        }
        metadata.target().starts_with("chronik") && *metadata.level() <= self.level
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let mut name = Name::default();
        span.record(&mut name);
        let names = &mut self.hosts().names;
        let known = names.iter().position(|known| *known == name.0);
        let at = known.unwrap_or_else(|| {
            names.push(name.0);
            names.len() - 1
        });
        Id::from_u64(at as u64 + 1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut text = Text::default();
        event.record(&mut text);
        let host = {
            let hosts = self.hosts();
            let at = usize::try_from(hosts.current).unwrap_or(0);
            let name = at.checked_sub(1).and_then(|at| hosts.names.get(at));
            name.cloned().unwrap_or_default()
        };
        let level = event.metadata().level();
        self.recorder
            .note(format_args!("{host} logs {level}{}", text.0));
    }

    fn enter(&self, span: &Id) {
        self.hosts().current = span.into_u64();
    }

    fn exit(&self, _: &Id) {
        self.hosts().current = 0;
    }
}

/// Extracts the host's name from the fields of its span.
#[derive(Default)]
struct Name(String);

impl Visit for Name {
    fn record_str(&mut self, _: &Field, value: &str) {
        value.clone_into(&mut self.0);
    }

    fn record_debug(&mut self, _: &Field, _: &dyn Debug) {}
}

/// Formats the fields of an event as text.
#[derive(Default)]
struct Text(String);

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let name = field.name();
        let written = match name {
            "message" => write!(self.0, " {value:?}"),
            _ => write!(self.0, " {name}={value:?}"),
        };
        written.expect("writing to a String cannot fail");
    }
}
