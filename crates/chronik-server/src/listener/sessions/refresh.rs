//! Refreshes the single sign-ons whose turn on this holder has come, and tells their other holders the result.
//!
//! It is a task of its own, so a browser that cancels its request cannot lose a rotated refresh token.

use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::StreamExt as _;
use futures_util::future::{OptionFuture, join_all};
use futures_util::stream::FuturesUnordered;

use super::call;
use super::wire::Request;
use crate::broker::Broker;
use crate::broker::authentication::Attempt;
use crate::security::oidc::OidcError;
use crate::security::sessions::{Digest, Refreshed, Session};

const CONCURRENT_MAX: usize = 64;

/// Runs until the task is aborted.
pub(crate) async fn run(node: Arc<Broker>) {
    let (sessions, clock) = (&node.security.sessions, &node.env.clock);
    let mut running = FuturesUnordered::new();
    loop {
        while running.len() < CONCURRENT_MAX
            && let Some((key, session)) = sessions.begin_refresh(clock.now())
        {
            running.push(refresh(&node, key, session));
        }
        let turn = sessions
            .next_turn()
            .filter(|_| running.len() < CONCURRENT_MAX);
        tokio::select! {
            biased;
            Some(()) = running.next() => {}
            () = sessions.has_new_turn.notified() => {}
            Some(()) = OptionFuture::from(turn.map(|at| clock.sleep_until(at))) => {}
        }
    }
}

async fn refresh(node: &Arc<Broker>, key: Digest, session: Session) {
    let (Some(oidc), Some(mut renewal)) = (&node.security.oidc, session.renewal) else {
        unreachable!("the task runs only with a provider, and only a renewal has turns");
    };
    let (principal, token) = (
        &session.grant.principal,
        renewal.refresh_token.get_or_insert_default(),
    );
    let outcome = oidc.refresh(principal, &renewal.subject, token).await;
    let attempt = Attempt::of_single_sign_on(SocketAddr::new(session.origin.address, 0), true);
    node.record_outcome(
        attempt,
        Some(principal.as_str()),
        outcome.as_ref().map_err(OidcError::for_audit),
    );
    let has_ended = match outcome {
        Ok(_) => false,
        Err(OidcError::Refused(_)) => true,
        // The user then gets the login page, where a password still works.
        Err(OidcError::Unavailable(_)) => {
            node.security
                .sessions
                .is_overdue(&key, &renewal, node.env.clock.now())
        }
    };
    renewal.reorder(node.config.node_id, outcome.is_ok());
    let holders = renewal.holders.clone();
    let report = match has_ended {
        true => Request::End,
        false => Request::Refreshed(Box::new(Refreshed {
            renewal,
            confirmed: outcome.ok(),
        })),
    };
    join_all(
        holders
            .into_iter()
            .map(|holder| call(node, holder, key, report.clone())),
    )
    .await;
}
