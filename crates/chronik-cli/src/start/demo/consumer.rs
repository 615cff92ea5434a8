//! The demo's running consumer, which reads and commits every order.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use chronik_client::{
    Assignor, Client, ClientError, ClientOptions, Fetcher, FetcherOptions, GroupOffsets,
    Membership, MembershipOptions, PartitionRange, Start, Stop,
};
use chronik_types::ErrorCode;
use tokio::time::{sleep, timeout};

use super::{PARTITIONS, TOPIC};

const GROUP: &str = "shipping";
const SESSION_TIMEOUT: Duration = Duration::from_secs(15);
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);

/// Joins again after every error, such as the rebalance when the user's own consumer joins the group.
pub(super) async fn run(kafka: &[String]) -> Infallible {
    let options = MembershipOptions {
        topics: vec![TOPIC.to_owned()],
        assignors: vec![Assignor::Range, Assignor::RoundRobin],
        timeout: SESSION_TIMEOUT,
    };
    let mut membership = Membership::new(GROUP, options);
    loop {
        let Err(error) = Box::pin(consume(kafka, &mut membership)).await;
        if error.code() == Some(ErrorCode::UnknownMemberId) {
            membership.forget_member_id();
        }
        sleep(COMMIT_INTERVAL).await;
    }
}

async fn consume(kafka: &[String], membership: &mut Membership) -> Result<Infallible, ClientError> {
    let mut options = ClientOptions::default();
    options.connection.client_id = format!("{GROUP}-1");
    let client = Client::connect_with(kafka, options).await?;
    let coordinator = membership.connect(&client).await?;
    let generation = membership.join(&coordinator).await?;
    let counts = BTreeMap::from([(TOPIC.to_owned(), PARTITIONS as usize)]);
    let assigned = membership.sync(&coordinator, &generation, &counts).await?;
    let committed = membership.fetch_offsets(&coordinator, &assigned).await?;
    let ranges = assigned.iter().map(|key| PartitionRange {
        topic: key.0.clone(),
        partition: key.1,
        start: committed
            .get(key)
            .map_or(Start::Earliest, |offset| Start::Offset(*offset)),
        stop: Stop::Never,
    });
    let mut fetcher = Fetcher::open(
        client,
        &ranges.collect::<Vec<_>>(),
        FetcherOptions::default(),
    )
    .await?;
    loop {
        let read = async {
            while fetcher.next().await?.is_some() {}
            // A member without partitions has nothing to read.
            std::future::pending::<Result<(), ClientError>>().await
        };
        timeout(COMMIT_INTERVAL, read).await.unwrap_or(Ok(()))?;
        let positions = assigned
            .iter()
            .filter_map(|key| Some((key.clone(), fetcher.position(&key.0, key.1)?)));
        let mut offsets = GroupOffsets::new();
        offsets.extend(positions);
        if !offsets.is_empty() {
            membership
                .commit(&coordinator, generation.id, &offsets)
                .await?;
        }
        membership.heartbeat(&coordinator, generation.id).await?;
    }
}
