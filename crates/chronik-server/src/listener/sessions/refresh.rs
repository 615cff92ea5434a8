//! Refreshes the single sign-on sessions on this holder when their refresh is due, and sends each result to the
//! session's other holders.
//!
//! The refresh runs in its own task, so that a rotated refresh token is not lost when a browser cancels its request.

use std::net::SocketAddr;
use std::sync::Arc;

use chronik_security::oidc::OidcError;
use chronik_security::sessions::{CLAIM_LEASE, Claim, Digest, Refreshed, Session};
use futures_util::StreamExt as _;
use futures_util::future::{OptionFuture, join_all};
use futures_util::stream::FuturesUnordered;

use super::wire::Request;
use super::{call, gather, majority};
use crate::broker::Broker;
use crate::broker::authentication::Attempt;

const CONCURRENT_MAX: usize = 64;

/// Checks the provider once, and then runs until the task is aborted.
pub(crate) async fn run(node: Arc<Broker>) {
    let sessions = &node.security.sessions;
    let clock = &node.env.clock;
    if let Some(oidc) = &node.security.oidc
        && let Err(error) = oidc.probe().await
    {
        tracing::warn!(
            event = "oidc_unavailable",
            error,
            "single sign-on does not work now; other logins do"
        );
    }
    let mut running = FuturesUnordered::new();
    loop {
        while running.len() < CONCURRENT_MAX
            && let Some((key, session, claim)) =
                sessions.begin_refresh(node.config.node_id, clock.now())
        {
            running.push(refresh(&node, key, session, claim));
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

async fn refresh(node: &Arc<Broker>, key: Digest, session: Session, claim: Claim) {
    let (Some(oidc), Some(mut renewal)) = (&node.security.oidc, session.renewal) else {
        unreachable!("the task runs only with a provider, and only a renewal has turns");
    };
    let sessions = &node.security.sessions;
    let clock = &node.env.clock;
    let needed = majority(renewal.holders.len());
    // If this process is paused beyond the lease, another holder may have redeemed the token.
    let lease_end = clock.now() + CLAIM_LEASE;
    let claimed = gather(node, key, &renewal.holders, &Request::Claim(claim), needed).await;
    if claimed.is_err() || clock.now() >= lease_end {
        return sessions.on_claim_lost(&key, claim, clock.now());
    }
    let principal = &session.grant.principal;
    let token = renewal.refresh_token.get_or_insert_default();
    let outcome = oidc
        .refresh(principal, &renewal.subject, renewal.user_info, token)
        .await;
    if outcome.is_err() && clock.now() >= lease_end {
        return sessions.on_claim_lost(&key, claim, clock.now());
    }
    let attempt = Attempt::of_single_sign_on(SocketAddr::new(session.origin.address, 0), true);
    node.record_outcome(
        attempt,
        Some(principal.as_str()),
        outcome.as_ref().map_err(OidcError::for_audit),
    );
    let has_ended = match outcome {
        Ok(_) => false,
        Err(OidcError::Refused(_)) => true,
        // End the session if the provider is still unavailable on the last try. The user then gets the login page, and
        // can log in with a password.
        Err(OidcError::Unavailable(_)) => sessions.is_last_try(&key, clock.now()),
    };
    renewal.advance(node.config.node_id, outcome.is_ok());
    let holders = renewal.holders.clone();
    let report = if has_ended {
        Request::End
    } else {
        Request::Refreshed(Box::new(Refreshed {
            renewal,
            confirmed: outcome.ok(),
        }))
    };
    join_all(
        holders
            .into_iter()
            .map(|holder| call(node, holder, key, report.clone())),
    )
    .await;
}
