//! How a panic affects a real process. Each test runs itself again in a child process, which panics.

use std::process::Command;
use std::sync::Arc;

use chronik_io::sync::{Mutex, RwLock};
use chronik_io::{Env, task};

const IN_CHILD: &str = "PANIC_TEST_CHILD";

/// Runs `work` in a child process that is set up like a node. Returns the child's exit code and standard error.
fn in_child(work: impl Future<Output = ()>) -> (Option<i32>, String) {
    if std::env::var_os(IN_CHILD).is_some() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let _env = Env::process();
        runtime.block_on(work);
        std::process::exit(42);
    }
    let test = std::thread::current().name().unwrap().to_owned();
    let mut child = Command::new(std::env::current_exe().unwrap());
    child
        .args([&test, "--exact", "--nocapture"])
        .env(IN_CHILD, "1");
    let output = child.output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(stderr.contains("broken invariant"), "{stderr}");
    (output.status.code(), stderr)
}

async fn as_request(work: impl Future<Output = ()> + Send + 'static) {
    task::spawn_isolated(work, || eprintln!("counted"))
        .await
        .unwrap();
}

#[test]
fn a_panic_of_a_request_under_a_mutex_exits_with_code_6() {
    let (code, stderr) = in_child(as_request(async {
        let state = Mutex::new(0);
        let _guard = state.lock();
        panic!("broken invariant");
    }));
    assert_eq!(code, Some(6), "{stderr}");
    assert!(!stderr.contains("counted"), "{stderr}");
}

#[test]
fn a_panic_of_blocking_work_under_a_read_lock_exits_with_code_6() {
    let (code, stderr) = in_child(as_request(task::blocking(|| {
        let state = RwLock::new(0);
        let _guard = state.read();
        panic!("broken invariant");
    })));
    assert_eq!(code, Some(6), "{stderr}");
}

#[test]
fn a_panic_of_a_background_task_exits_with_code_6() {
    let (code, stderr) = in_child(async {
        // Isolated work that ran earlier on the same worker must not leave the thread marked as isolated.
        let task = tokio::spawn(async {
            task::isolated(async {}).await;
            panic!("broken invariant")
        });
        let _ = task.await;
    });
    assert_eq!(code, Some(6), "{stderr}");
}

#[test]
fn a_panic_of_a_background_thread_exits_with_code_6() {
    let (code, stderr) = in_child(async {
        let _ = std::thread::spawn(|| panic!("broken invariant")).join();
    });
    assert_eq!(code, Some(6), "{stderr}");
}

#[test]
fn a_panic_of_a_request_that_holds_no_lock_ends_only_that_request() {
    let (code, stderr) = in_child(async {
        let state = Arc::new(Mutex::new(0));
        let shared = Arc::clone(&state);
        as_request(async move {
            *shared.lock() += 1;
            panic!("broken invariant");
        })
        .await;
        as_request(task::blocking(|| panic!("broken invariant"))).await;
        assert_eq!(*state.lock(), 1);
    });
    assert_eq!(code, Some(42), "{stderr}");
    assert_eq!(stderr.matches("counted").count(), 2, "{stderr}");
}
