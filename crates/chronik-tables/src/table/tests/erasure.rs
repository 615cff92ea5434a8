//! One writer erases a key while another appends, merges and sweeps, in a store that injects faults.

use chronik_protocol::generated::EraseTableRowsRequest;
use chronik_protocol::generated::erase_table_rows_request::ErasedKey;

use super::*;

#[tokio::test(start_paused = true)]
async fn a_completed_erasure_leaves_the_key_in_no_object_and_keeps_all_other_rows() {
    for seed in 0..8 {
        let store = Memory {
            objects: Arc::default(),
            rng: Some(Rng::seeded(seed)),
            flaw: None,
        };
        let began = tokio::time::Instant::now();
        let (_sender, assignments) =
            tokio::sync::watch::channel([("t".to_owned(), SETTINGS)].into());
        let writers = [1, 2].map(|index| {
            crate::Writer::new(
                store.store(),
                chronik_io::Clock::real(),
                Rng::seeded(seed * 4 + index),
                1,
            )
        });
        let request = EraseTableRowsRequest {
            topic: "t".into(),
            keys: vec![ErasedKey {
                key: "erased".into(),
            }],
            ..Default::default()
        };
        let erase = async {
            // The erasure starts after the last record with the key, and before the last record of the topic.
            sleep(Duration::from_secs(22)).await;
            let is_complete = || {
                let is_done = writers[0].erase(&request).unwrap().is_done;
                let report = writers[0].report("t").unwrap();
                is_done && report.erased_until_ms < 0 && report.positions[0].offset == RECORDS
            };
            while !is_complete() {
                assert!(
                    began.elapsed().as_secs() < 3_600,
                    "seed {seed}: {:?}",
                    writers[0].report("t")
                );
                sleep(Duration::from_secs(1)).await;
            }
        };
        let run = |writer: &crate::Writer| {
            writer.run(Arc::new(topic::GrowingTopic(began)), assignments.clone())
        };
        tokio::select! {
            biased;
            () = run(&writers[0]) => {}
            () = run(&writers[1]) => {}
            () = erase => {}
        }
        // A search of the raw bytes is enough despite compression. The key is the lowest key of each file that contains
        // it, so it appears as the lower bound in that file's footer and manifest.
        for (key, bytes) in store
            .objects
            .lock()
            .iter()
            .filter(|(key, _)| !key.contains("/metadata/"))
        {
            assert!(
                !bytes.windows(6).any(|part| part == b"erased"),
                "seed {seed}: {key}"
            );
        }
        assert_eq!(
            store.without_faults().load().await.unwrap().rows(),
            RECORDS / 3 * 2,
            "seed {seed}"
        );
    }
}
