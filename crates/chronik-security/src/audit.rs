//! The audit log: logins, denials and administrative changes, under the logger `chronik::audit`.
//!
//! Text from clients is truncated and passed as string fields, which both log formats escape. Each kind of event has
//! its own rate limit, so a flood of one kind does not hide another, and a single client cannot use up a limit. Dropped
//! events are counted, and the count is logged. Out of scope: secrets and configuration values. Callers pass names
//! only.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use chronik_controller::acl::{AclOperation, Resource, Ruling};
use chronik_io::Clock;
use chronik_io::sync::Mutex;
use chronik_types::{Groups, Instant, Principal};
use tokio::sync::Notify;

use super::denials::{Denial, Denials};

/// The logger of the audit log, which has rate limits of its own.
pub const AUDIT_LOGGER: &str = "chronik::audit";
/// The period of the rate limits.
const WINDOW: Duration = Duration::from_secs(10);
/// A longer field is truncated.
const FIELD_BYTES_MAX: usize = 1024;

/// The client behind a request.
#[derive(Clone, Copy, Debug)]
pub struct Caller<'a> {
    pub principal: &'a Principal,
    pub peer: SocketAddr,
    /// The name of the listener that the client is connected to.
    pub listener: &'a str,
}

/// A node's audit log.
pub struct Audit {
    clock: Clock,
    /// One limiter per [`Kind`].
    limiters: [Mutex<Limiter>; Kind::ALL.len()],
    has_dropped: Notify,
    denials: Mutex<Denials>,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Login,
    LoginFailed,
    Denied,
    Change,
}

impl Kind {
    const ALL: [Self; 4] = [Self::Login, Self::LoginFailed, Self::Denied, Self::Change];

    const fn event(self) -> &'static str {
        match self {
            Self::Login => "audit_login",
            Self::LoginFailed => "audit_login_failed",
            Self::Denied => "audit_denied",
            Self::Change => "audit_change",
        }
    }

    /// Lines per window for one client. All clients together get ten times as many.
    const fn client_lines_max(self) -> u32 {
        match self {
            Self::Login => 100,
            Self::LoginFailed | Self::Denied => 50,
            Self::Change => 10_000,
        }
    }
}

impl Audit {
    pub fn new(clock: Clock) -> Self {
        Self {
            clock,
            limiters: Kind::ALL.map(|kind| Mutex::new(Limiter::new(kind.client_lines_max()))),
            has_dropped: Notify::new(),
            denials: Mutex::default(),
        }
    }

    /// Logs that a client has authenticated as `caller.principal`.
    pub fn login(&self, caller: Caller<'_>, mechanism: &str) {
        if self.admits(Kind::Login, caller) {
            let groups = caller.principal.groups();
            let groups = matches!(groups, Groups::Known(_))
                .then(|| Vec::from_iter(groups.names()).join(","));
            let groups = groups.as_deref().map(truncate_field);
            tracing::info!(
                target: AUDIT_LOGGER,
                event = "audit_login",
                principal = &*truncate_field(caller.principal.as_str()),
                peer = %caller.peer,
                listener = caller.listener,
                mechanism = &*truncate_field(mechanism),
                groups = groups.as_deref(),
                "login succeeded"
            );
        }
    }

    /// Logs that a client has failed to authenticate. `user` is the name that it claimed, if any. `reason` must not
    /// quote a password or a token.
    pub fn login_failed(
        &self,
        caller: Caller<'_>,
        mechanism: &str,
        user: Option<&str>,
        reason: &str,
    ) {
        if self.admits(Kind::LoginFailed, caller) {
            let user = user.map(truncate_field);
            tracing::warn!(
                target: AUDIT_LOGGER,
                event = "audit_login_failed",
                user = user.as_deref(),
                peer = %caller.peer,
                listener = caller.listener,
                mechanism = &*truncate_field(mechanism),
                reason = &*truncate_field(reason),
                "login failed"
            );
        }
    }

    /// Logs that the authorizer has denied an operation. `request` is the API or HTTP route that needed the operation.
    pub fn denied(
        &self,
        caller: Caller<'_>,
        request: &'static str,
        (operation, resource): (AclOperation, Resource<'_>),
        ruling: Ruling<'_>,
    ) {
        if self.admits(Kind::Denied, caller) {
            let rule = ruling.to_string();
            tracing::info!(
                target: AUDIT_LOGGER,
                event = "audit_denied",
                principal = &*truncate_field(caller.principal.as_str()),
                peer = %caller.peer,
                listener = caller.listener,
                request,
                operation = operation.name(),
                resource_type = resource.resource_type.name(),
                resource = &*truncate_field(resource.name),
                rule = &*truncate_field(&rule),
                "access denied"
            );
            let denial = Denial {
                principal: caller.principal.clone(),
                address: caller.peer.ip(),
                request,
                operation: operation.name(),
                resource_type: resource.resource_type.name(),
                resource: truncate_field(resource.name).into_owned(),
                rule: truncate_field(&rule).into_owned(),
            };
            self.denials.lock().record(denial, self.clock.wall());
        }
    }

    /// Returns the latest logged denials, limited to one principal if `only` is set.
    pub fn denials(&self, only: Option<&Principal>) -> serde_json::Value {
        self.denials.lock().report(only)
    }

    /// Logs that a client has requested an administrative change. `outcome` is `ok` or an error code's name.
    pub fn change(
        &self,
        caller: Caller<'_>,
        request: &'static str,
        change: &str,
        outcome: &'static str,
        allowed_by: Option<&str>,
    ) {
        if self.admits(Kind::Change, caller) {
            let allowed_by = allowed_by.map(truncate_field);
            tracing::info!(
                target: AUDIT_LOGGER,
                event = "audit_change",
                principal = &*truncate_field(caller.principal.as_str()),
                peer = %caller.peer,
                listener = caller.listener,
                request,
                change = &*truncate_field(change),
                outcome,
                allowed_by = allowed_by.as_deref(),
                "administrative change"
            );
        }
    }

    /// Logs the number of dropped events, one window after the first of them. Never returns.
    pub async fn report_dropped(&self) {
        loop {
            self.has_dropped.notified().await;
            self.clock.sleep_until(self.clock.now() + WINDOW).await;
            self.flush();
        }
    }

    /// Logs the number of events that were dropped since the last call.
    pub fn flush(&self) {
        for kind in Kind::ALL {
            let count = std::mem::take(&mut self.limiters[kind as usize].lock().dropped);
            if count > 0 {
                tracing::warn!(
                    target: AUDIT_LOGGER,
                    event = "audit_dropped",
                    kind = kind.event(),
                    count,
                    "audit events were dropped by the rate limit"
                );
            }
        }
    }

    fn admits(&self, kind: Kind, caller: Caller<'_>) -> bool {
        let client = (caller.peer.ip(), caller.principal.clone());
        let mut limiter = self.limiters[kind as usize].lock();
        let is_admitted = limiter.admits(self.clock.now(), client);
        if !is_admitted && limiter.dropped == 1 {
            self.has_dropped.notify_one();
        }
        is_admitted
    }
}

/// The rate limit of one kind of event.
#[derive(Debug)]
struct Limiter {
    client_lines_max: u32,
    window_end: Instant,
    lines: u32,
    /// The number of lines per client in this window. Dropped events add no entry, which bounds the size of the map.
    by_client: BTreeMap<(IpAddr, Principal), u32>,
    /// The number of events dropped since the last report.
    dropped: u64,
}

impl Limiter {
    fn new(client_lines_max: u32) -> Self {
        Self {
            client_lines_max,
            window_end: Instant::default(),
            lines: 0,
            by_client: BTreeMap::new(),
            dropped: 0,
        }
    }

    fn admits(&mut self, now: Instant, client: (IpAddr, Principal)) -> bool {
        if now >= self.window_end {
            self.window_end = now + WINDOW;
            self.lines = 0;
            self.by_client.clear();
        }
        let own = self.by_client.get(&client).copied().unwrap_or(0);
        if own >= self.client_lines_max || self.lines >= self.client_lines_max * 10 {
            self.dropped += 1;
            return false;
        }
        self.lines += 1;
        self.by_client.insert(client, own + 1);
        true
    }
}

fn truncate_field(text: &str) -> Cow<'_, str> {
    if text.len() <= FIELD_BYTES_MAX {
        return Cow::Borrowed(text);
    }
    let end = (0..=FIELD_BYTES_MAX).rfind(|end| text.is_char_boundary(*end));
    Cow::Owned(format!("{}...", &text[..end.unwrap_or(0)]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(last_octet: u8) -> (IpAddr, Principal) {
        (IpAddr::from([10, 0, 0, last_octet]), Principal::anonymous())
    }

    fn admitted(limiter: &mut Limiter, now: Instant, last_octet: u8) -> usize {
        let events = (0..100).filter(|_| limiter.admits(now, client(last_octet)));
        events.count()
    }

    #[test]
    fn a_flood_from_one_client_is_counted_and_does_not_hide_another_client() {
        let mut limiter = Limiter::new(5);
        let now = Instant::default();
        assert_eq!(admitted(&mut limiter, now, 1), 5);
        assert_eq!(limiter.dropped, 95);
        assert!(limiter.admits(now, client(2)));
        assert_eq!(admitted(&mut limiter, now + WINDOW, 1), 5);
    }

    #[test]
    fn a_flood_from_many_clients_has_bounded_lines_and_memory() {
        let mut limiter = Limiter::new(5);
        let now = Instant::default();
        let lines: usize = (0..200).map(|id| admitted(&mut limiter, now, id)).sum();
        assert_eq!((lines, limiter.by_client.len()), (50, 10));
        assert_eq!(limiter.dropped, 20_000 - 50);
    }

    #[test]
    fn a_long_field_is_cut_between_characters() {
        let text = "€".repeat(FIELD_BYTES_MAX);
        assert_eq!(
            truncate_field(&text),
            "€".repeat(FIELD_BYTES_MAX / 3) + "..."
        );
    }
}
