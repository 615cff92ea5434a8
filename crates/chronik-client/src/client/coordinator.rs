//! Finds the coordinator of a group or a transactional id, and sends it requests.

use chronik_protocol::generated::find_coordinator_response::Coordinator;
use chronik_protocol::generated::{FindCoordinatorRequest, FindCoordinatorResponse};
use chronik_protocol::{ApiKey, Request};

use super::Client;
use super::admin::first;
use crate::{ClientError, Connection};

/// The group or transactional id that a coordinator is looked up for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CoordinatorKey<'a> {
    Group(&'a str),
    Transaction(&'a str),
}

impl Client {
    /// Sends a request to a coordinator, and retries while the failure is retriable. Returns the
    /// coordinator's address and the result of `check`.
    pub(crate) async fn call_coordinator<R: Request + 'static, T>(
        &self,
        key: CoordinatorKey<'_>,
        request: &R,
        version_max: i16,
        check: impl Fn(R::Response) -> Result<T, ClientError>,
    ) -> Result<(String, T), ClientError> {
        let mut retry = self.retry();
        loop {
            let done = async {
                let connection = self.coordinator(key).await?;
                let version = connection.pick_at_most(R::KEY, version_max)?;
                let checked = check(connection.send(request, version).await?)?;
                Ok((connection.addr().to_owned(), checked))
            };
            match done.await {
                Err(error) => retry.again(error).await?,
                done => return done,
            }
        }
    }

    /// Looks up the coordinator on any node and connects to it, without retrying.
    pub(crate) async fn coordinator(
        &self,
        key: CoordinatorKey<'_>,
    ) -> Result<Connection, ClientError> {
        let (key_type, name) = match key {
            CoordinatorKey::Group(group) => (0, group),
            CoordinatorKey::Transaction(id) => (1, id),
        };
        let request = FindCoordinatorRequest {
            key_type,
            coordinator_keys: vec![name.into()],
            ..Default::default()
        };
        let response = match self.send_to_any(&request).await {
            // Before Kafka 3.0, FindCoordinator takes a single key, in a different field.
            Err(ClientError::Encode { .. }) => self.find_single(key_type, name).await?,
            response => response?,
        };
        let address = coordinator_address(name, response)?;
        self.connection(&address).await
    }

    /// Sends a single-key FindCoordinator request, and converts the response to the form of the later versions.
    async fn find_single(
        &self,
        key_type: i8,
        name: &str,
    ) -> Result<FindCoordinatorResponse, ClientError> {
        let request = FindCoordinatorRequest {
            key: name.into(),
            key_type,
            ..Default::default()
        };
        let found = self.send_to_any(&request).await?;
        let coordinator = Coordinator {
            key: request.key,
            node_id: found.node_id,
            host: found.host,
            port: found.port,
            error_code: found.error_code,
            error_message: found.error_message,
        };
        Ok(FindCoordinatorResponse {
            coordinators: vec![coordinator],
            ..Default::default()
        })
    }
}

/// Extracts the coordinator's address from a response for one key.
pub(crate) fn coordinator_address(
    key: &str,
    response: FindCoordinatorResponse,
) -> Result<String, ClientError> {
    let api = ApiKey::FindCoordinator;
    let found = first(api, key, response.coordinators)?;
    ClientError::check(api, key, found.error_code, found.error_message.as_deref())?;
    Ok(if found.host.contains(':') {
        format!("[{}]:{}", found.host, found.port)
    } else {
        format!("{}:{}", found.host, found.port)
    })
}
