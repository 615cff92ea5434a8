//! Tests of which open transactions count as hanging.

use chronik_types::ProducerEpoch;

use super::*;
use crate::ProducerIdentity;

fn key() -> (String, PartitionId) {
    ("t".to_owned(), PartitionId::new(0))
}

fn identity(id: i64) -> ProducerIdentity {
    ProducerIdentity {
        id: ProducerId::new(id),
        epoch: ProducerEpoch::new(0),
    }
}

/// Builds open transactions from pairs of producer id and start offset.
fn open(starts: &[(i64, i64)]) -> Vec<OpenTransaction> {
    let producer = |(id, start): &(i64, i64)| ActiveProducer {
        identity: identity(*id),
        last_sequence: None,
        last_timestamp: None,
        coordinator_epoch: None,
        transaction_start: Some(Offset::new(*start)),
    };
    OpenTransaction::of_partition(&key(), &starts.iter().map(producer).collect::<Vec<_>>())
}

/// Builds a coordinator report in which producer 1 has the partition in its transaction, and producer 2 does not.
fn coordinated(incomplete: Option<&'static str>) -> Coordinated {
    let described = |id: i64| DescribedTransaction {
        transactional_id: format!("id-{id}"),
        state: "Ongoing".to_owned(),
        producer: identity(id),
        timeout: Duration::ZERO,
        started: None,
        partitions: (id == 1).then(key).into_iter().collect(),
        coordinator: String::new(),
    };
    Coordinated {
        transactions: [1, 2].map(|id| (ProducerId::new(id), described(id))).into(),
        incomplete,
    }
}

fn verdicts(found: &OpenTransactions) -> Vec<(i64, bool, Option<HangingReason>)> {
    let open = found.open.iter();
    open.map(|o| {
        (
            o.producer.identity.id.get(),
            o.holds_last_stable_offset,
            o.hanging,
        )
    })
    .collect()
}

#[test]
fn a_transaction_hangs_if_it_stays_open_while_no_coordinator_has_it() {
    let before = open(&[(1, 30), (2, 20), (3, 10), (4, 40), (5, 50)]);
    // Producer 4 has ended its transaction, and producer 5 has started a new transaction.
    let after = open(&[(1, 30), (2, 20), (3, 10), (5, 60)]);
    let mut found = OpenTransactions::default();
    found.compare(&before, &Ok(coordinated(None)), after);
    assert_eq!(
        verdicts(&found),
        [
            (3, true, Some(HangingReason::UnknownProducer)),
            (2, false, Some(HangingReason::PartitionNotInTransaction)),
            (1, false, None),
            (5, false, None),
        ]
    );
    assert_eq!(found.open[2].transactional_id.as_deref(), Some("id-1"));
    assert_eq!(found.unchecked, []);
}

#[test]
fn without_every_coordinator_an_unknown_producer_is_unchecked_instead_of_hanging() {
    for coordinated in [Ok(coordinated(Some("down"))), Err("down".to_owned())] {
        let mut found = OpenTransactions::default();
        found.compare(&open(&[(3, 10)]), &coordinated, open(&[(3, 10)]));
        assert_eq!(verdicts(&found), [(3, true, None)]);
        assert_eq!(found.unchecked, [key()]);
        assert_eq!(found.unchecked_reason.as_deref(), Some("down"));
    }
}
