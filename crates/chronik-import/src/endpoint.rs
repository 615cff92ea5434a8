//! The source or the target cluster, with requests that go to the leaders of many partitions at once.
//!
//! Results are in the order of the requested partitions. A leader that is down fails only its own partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chronik_client::{Client, ClientError, Cluster, Connection, OffsetSpec};
use chronik_io::Clock;
use chronik_protocol::ApiKey;
use chronik_types::{CollectBTree, ErrorCode, IsolationLevel};
use tokio::task::JoinSet;

use crate::error::Error;
use crate::requests::{self, Listed};
use crate::route::{Bounds, Fault, Partition, Results, Route, Side, without_arguments};

const RETRY_WAIT: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    pub(crate) client: Client,
    pub(crate) side: Side,
    pub(crate) clock: Clock,
}

impl Endpoint {
    pub(crate) fn new(client: Client, side: Side) -> Self {
        let clock = client.clock().clone();
        Self {
            client,
            side,
            clock,
        }
    }

    /// Wraps the error of a failed request to this cluster.
    pub(crate) const fn error(&self, error: ClientError) -> Error {
        match self.side {
            Side::Source => Error::Source(error),
            Side::Target => Error::Target(error),
        }
    }

    /// Finds the leaders with one Metadata request.
    pub(crate) async fn routes(&self, partitions: &[Partition]) -> Results<Route> {
        let names = partitions
            .iter()
            .map(|partition| partition.topic.name.as_str());
        let names: Vec<_> = names.collect_btree::<BTreeSet<_>>().into_iter().collect();
        let (cluster, failed) = match self.client.metadata(&names).await {
            Ok((cluster, failed)) => (
                cluster,
                failed.into_iter().collect_btree::<BTreeMap<_, _>>(),
            ),
            Err(error) => return vec![Err(Fault::of(self.side, &error)); partitions.len()],
        };
        let route = |partition: &Partition| {
            let code = failed.get(&partition.topic.name).copied();
            let code = code.filter(|code| *code != ErrorCode::UnknownTopicOrPartition);
            let checked =
                ClientError::check(ApiKey::Metadata, "", code.map_or(0, ErrorCode::code), None);
            checked.map_err(|error| Fault::of(self.side, &error))?;
            self.route(&cluster, partition)
        };
        partitions.iter().map(route).collect()
    }

    /// Finds a partition's leader in `cluster`. Fails if the topic's id has changed, which means that it was deleted
    /// and created again.
    pub(crate) fn route(&self, cluster: &Cluster, partition: &Partition) -> Result<Route, Fault> {
        let topic = &partition.topic;
        let side = self.side;
        let expected = match side {
            Side::Source => topic.source_id,
            Side::Target => Some(topic.target_id),
        };
        let found = cluster.topics.get(&topic.name).and_then(|found| found.id);
        if expected.zip(found).is_some_and(|(a, b)| a != b) {
            let text = format!("the topic was deleted and created again at the {side}");
            return Err(Fault::Permanent(text));
        }
        let leader = cluster.leader(&topic.name, partition.id);
        Ok(Route {
            partition: partition.clone(),
            leader: leader.map_err(|error| Fault::of(side, &error))?,
        })
    }

    /// Calls `request` once for each leader, concurrently. `request` returns one result for each route.
    pub(crate) async fn request_from_leaders<A, T, F>(
        &self,
        requested: Results<(Route, A)>,
        request: impl Fn(Connection, Vec<(Route, A)>) -> F + Clone + Send + 'static,
    ) -> Results<T>
    where
        A: Send + 'static,
        T: Send + 'static,
        F: Future<Output = Result<Results<T>, ClientError>> + Send,
    {
        let mut results: Vec<Option<Result<T, Fault>>> = Vec::with_capacity(requested.len());
        let mut by_leader = BTreeMap::<String, (Vec<usize>, Vec<(Route, A)>)>::new();
        for (index, requested) in requested.into_iter().enumerate() {
            results.push(requested.as_ref().err().cloned().map(Err));
            if let Ok(requested) = requested {
                let (indexes, routes) = by_leader
                    .entry(requested.0.leader.addr.clone())
                    .or_default();
                indexes.push(index);
                routes.push(requested);
            }
        }
        let mut pending = JoinSet::new();
        for (addr, (indexes, routes)) in by_leader {
            let client = self.client.clone();
            let request = request.clone();
            pending.spawn(async move {
                let responses = match client.connection(&addr).await {
                    Ok(connection) => request(connection, routes).await,
                    Err(error) => Err(error),
                };
                (indexes, responses)
            });
        }
        for (indexes, responses) in pending.join_all().await {
            let responses = responses.unwrap_or_else(|error| {
                let fault = Fault::of(self.side, &error);
                indexes.iter().map(|_| Err(fault.clone())).collect()
            });
            for (index, response) in indexes.into_iter().zip(responses) {
                results[index] = Some(response);
            }
        }
        let results = results.into_iter();
        results
            .map(|result| result.expect("every route has a result"))
            .collect()
    }

    /// Lists one offset of each partition, without retries.
    pub(crate) async fn offsets(
        &self,
        routes: &Results<Route>,
        spec: OffsetSpec,
        isolation: IsolationLevel,
    ) -> Results<i64> {
        let offset = |listed: Result<Listed, Fault>| match listed?.offset {
            ..0 => Err(Fault::Transient(format!(
                "{}: the leader returned no offset",
                self.side
            ))),
            offset => Ok(offset),
        };
        let listed = self.list_offsets(routes, spec, isolation).await;
        listed.into_iter().map(offset).collect()
    }

    /// Returns the greatest timestamp of each partition, or `None` if the partition has no record or its leader does
    /// not respond.
    pub(crate) async fn newest_times(&self, routes: &Results<Route>) -> Vec<Option<i64>> {
        let spec = OffsetSpec::MaxTimestamp;
        let isolation = IsolationLevel::ReadUncommitted;
        let listed = self.list_offsets(routes, spec, isolation).await;
        let times = listed
            .into_iter()
            .map(|listed| Some(listed.ok()?.timestamp));
        times.map(|time| time.filter(|time| *time >= 0)).collect()
    }

    async fn list_offsets(
        &self,
        routes: &Results<Route>,
        spec: OffsetSpec,
        isolation: IsolationLevel,
    ) -> Results<Listed> {
        let side = self.side;
        let request = move |connection, routes| {
            requests::list_offsets(side, connection, routes, spec, isolation)
        };
        self.request_from_leaders(without_arguments(routes), request)
            .await
    }

    /// Returns the log start, last stable and end offsets of all these partitions, retrying until the client's retry
    /// timeout.
    pub(crate) async fn bounds(&self, partitions: &[Partition]) -> Result<Vec<Bounds>, Error> {
        use IsolationLevel::{ReadCommitted, ReadUncommitted};
        let attempt = || async move {
            let routes = self.routes(partitions).await;
            let starts = (self.offsets(&routes, OffsetSpec::Earliest, ReadUncommitted)).await;
            let ends = (self.offsets(&routes, OffsetSpec::Latest, ReadUncommitted)).await;
            let stable = (self.offsets(&routes, OffsetSpec::Latest, ReadCommitted)).await;
            let all = starts.into_iter().zip(ends).zip(stable);
            let bounds = all.map(|((start, end), stable)| {
                let start = start?;
                let end = end?;
                let stable = stable?.min(end);
                Ok(Bounds { start, stable, end })
            });
            bounds.collect()
        };
        self.until_all_succeed(partitions, attempt).await
    }

    /// Repeats `attempt` until it succeeds for all partitions. Fails on a fault that is not transient, or at the
    /// client's retry timeout.
    pub(crate) async fn until_all_succeed<T, F: Future<Output = Results<T>>>(
        &self,
        partitions: &[Partition],
        attempt: impl Fn() -> F,
    ) -> Result<Vec<T>, Error> {
        let deadline = self.clock.now() + self.client.options().patience;
        loop {
            let results = partitions.iter().zip(attempt().await);
            let results =
                results.map(|(partition, result)| result.map_err(|fault| (partition, fault)));
            match results.collect() {
                Ok(all) => return Ok(all),
                Err((_, Fault::Transient(_) | Fault::Missing(_)))
                    if self.clock.now() < deadline =>
                {
                    self.client.prefer_another_node();
                    tokio::time::sleep(RETRY_WAIT).await;
                }
                Err((partition, fault)) => {
                    return Err(Error::Failed(format!("{partition}: {fault}")));
                }
            }
        }
    }
}
