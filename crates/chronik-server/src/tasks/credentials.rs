//! Background work on credentials: creates the first admin, closes connections whose credential was
//! revoked, and removes expired delegation tokens.

use std::sync::Arc;
use std::time::Duration;

use chronik_controller::disconnects::Disconnects;
use chronik_controller::{
    AlterToken, ControllerRequest, ControllerResponse, CreateAdmin, Credentials, TokenChange,
};
use chronik_security::sasl::{AdminSecret, keys};
use chronik_types::ChronikVersion;

use crate::broker::Broker;

const RETRY: Duration = Duration::from_millis(200);
const SUBMIT_MAX: Duration = Duration::from_secs(5);
/// How often sessions are checked for delegation tokens that have expired.
const TOKEN_TICK: Duration = Duration::from_secs(1);

/// Runs until it is aborted.
pub(crate) async fn run(node: Arc<Broker>) {
    tokio::join!(
        create_admin(&node),
        revoke_sessions(&node),
        remove_expired_tokens(&node),
        std::future::pending::<()>(),
    );
}

async fn create_admin(node: &Broker) {
    let sasl = &node.security.sasl;
    let (Some(user), Some(secret)) = (&node.config.sasl.admin_user, &sasl.first_admin) else {
        return;
    };
    let credentials = match secret {
        AdminSecret::Password(password) => sasl.passwords.derive_new(password.0.clone()).await,
        AdminSecret::Credentials(credentials) => (**credentials).clone(),
    };
    let mut images = node.image.clone();
    // A failed wait means that the node is stopping.
    drop(
        images
            .wait_for(|image| image.has_level(ChronikVersion::Baseline))
            .await,
    );
    let request = ControllerRequest::CreateAdmin(Box::new(CreateAdmin {
        user: user.clone(),
        credentials,
        decoy_key: keys::new_decoy_key(),
    }));
    while node.is_admin_pending(&node.image()) {
        let response = tokio::time::timeout(SUBMIT_MAX, node.controller.submit(request.clone()));
        if let Ok(Ok((_, ControllerResponse::CreateAdmin(Ok(true))))) = response.await {
            tracing::info!(event = "admin_created", user, "created the first admin");
        }
        tokio::time::sleep(RETRY).await;
    }
}

async fn revoke_sessions(node: &Broker) {
    if node.config.sasl.listeners.is_empty() {
        return;
    }
    let mut images = node.image.clone();
    let mut stored = Credentials::default();
    let mut seen = Disconnects::of(&node.image());
    loop {
        let has_tokens = stored.tokens().next().is_some();
        let changed = async {
            let changed = images.wait_for(|image| {
                !image.credentials().is_shared_with(&stored) || Disconnects::of(image) != seen
            });
            changed.await.is_ok()
        };
        tokio::select! {
            biased;
            is_running = changed => if !is_running { return },
            () = tokio::time::sleep(TOKEN_TICK), if has_tokens => {}
        }
        let requests = Disconnects::of(&node.image());
        let disconnected: Vec<_> = requests.since(&seen).collect();
        let current = || node.image().credentials().clone();
        let sessions = &node.security.sasl.sessions;
        stored = sessions.revoke(current, &disconnected, node.env.clock.wall());
        seen = requests;
    }
}

/// Removes expired delegation tokens. Every node runs this task; usually the first node to check removes a token, and
/// the others find nothing to do.
async fn remove_expired_tokens(node: &Broker) {
    let Some(config) = &node.config.sasl.tokens else {
        return;
    };
    // Run the first check within a minute. If the first check waited for the configured interval, a node that restarts
    // more often than that would never run a check.
    let mut pause = config.expiry_check.min(Duration::from_secs(60));
    loop {
        tokio::time::sleep(pause).await;
        pause = config.expiry_check;
        while let Some(now) = node.env.clock.trusted_wall() {
            if !node
                .image()
                .credentials()
                .tokens()
                .any(|token| token.is_expired(now))
            {
                break;
            }
            let change = TokenChange::RemoveExpired;
            let request = ControllerRequest::AlterToken(AlterToken { now, change });
            // A failure leaves the tokens for the next attempt.
            let _ = tokio::time::timeout(SUBMIT_MAX, node.controller.submit(request)).await;
            tokio::time::sleep(TOKEN_TICK).await;
        }
    }
}
