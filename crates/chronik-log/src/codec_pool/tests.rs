//! Tests which lane a job runs in, and which other jobs have to wait for it.

use std::sync::mpsc;
use std::time::Duration;

use chronik_io::sync::Mutex;

use super::*;

const SMALL: CodecDemand = CodecDemand {
    fixed_memory: 1000,
    window_memory: 0,
    work_bytes: 1,
};

fn pool() -> CodecPool {
    CodecPool::new(Clock::real(), Waits::default(), 32 << 20)
}

/// Creates a job that decompresses `bytes`. On success, the job returns the decompression limit that it ran under.
fn job(bytes: usize) -> impl Fn(CodecLimits) -> Result<usize, BatchError> + Copy {
    move |limits| {
        if bytes <= limits.decompressed_bytes {
            Ok(limits.decompressed_bytes)
        } else {
            Err(BatchError::OverBudget)
        }
    }
}

#[test]
fn a_job_moves_on_until_a_lane_fits_its_size_and_its_memory() {
    let pool = pool();
    assert_eq!(pool.try_inline(SMALL, job(1)), Some(Ok(INLINE_BYTES)));
    assert_eq!(pool.try_inline(SMALL, job(1 << 20)), None);
    assert_eq!(pool.run_blocking(SMALL, job(1 << 20)), Ok(SMALL_BYTES));
    assert_eq!(pool.run_blocking(SMALL, job(5 << 20)), Ok(LARGE_BYTES));
    assert_eq!(pool.run_blocking(SMALL, job(1 << 30)), Ok(usize::MAX));
    let needing = |memory| {
        pool.run_blocking(SMALL, |limits| {
            if memory <= limits.memory {
                Ok(())
            } else {
                Err(BatchError::OverBudget)
            }
        })
    };
    assert_eq!(needing(130 << 20), Ok(()));
    assert_eq!(needing(161 << 20), Err(BatchError::OverBudget));
}

#[tokio::test]
async fn a_bomb_delays_only_other_bombs_which_wait_in_a_bounded_queue() {
    let pool = pool();
    let now = pool.clock.now();
    let far = pool.clock.now() + Duration::from_secs(600);
    let (started, mut has_started) = tokio::sync::mpsc::unbounded_channel();
    let (release, released) = mpsc::channel::<()>();
    let released = Mutex::new(released);
    let own = pool.clone();
    let bomb = tokio::spawn(async move {
        let stuck = move |limits| {
            job(1 << 30)(limits)?;
            started.send(()).unwrap();
            released.lock().recv().unwrap();
            Ok(())
        };
        own.run(SMALL, far, stuck).await
    });
    has_started.recv().await.unwrap();

    assert_eq!(pool.run(SMALL, now, job(1)).await, Ok(Ok(SMALL_BYTES)));
    let large = pool.run(SMALL, now, job(50 << 20)).await;
    assert_eq!(large, Ok(Ok(LARGE_BYTES)));
    assert_eq!(pool.run(SMALL, now, job(1 << 30)).await, Err(CodecPoolBusy));
    assert_eq!(pool.waits.oldest(WaitCause::CodecMemory), None);

    let mut others = tokio::task::JoinSet::new();
    for _ in 0..=LAST_LANE_QUEUE_MAX {
        let pool = pool.clone();
        others.spawn(async move { pool.run(SMALL, far, job(1 << 30)).await });
    }
    let first = others.join_next().await.unwrap().unwrap();
    assert_eq!(first, Err(CodecPoolBusy));
    let own = pool.clone();
    let lookup = tokio::spawn(task::blocking(move || {
        own.run_blocking(SMALL, job(1 << 30))
    }));
    assert!(pool.waits.oldest(WaitCause::CodecMemory).is_some());

    release.send(()).unwrap();
    assert_eq!(bomb.await.unwrap(), Ok(Ok(())));
    assert_eq!(lookup.await.unwrap(), Ok(usize::MAX));
    let served = vec![Ok(Ok(usize::MAX)); LAST_LANE_QUEUE_MAX];
    assert_eq!(others.join_all().await, served);
    assert_eq!(pool.waits.oldest(WaitCause::CodecMemory), None);
}
