//! Runs a test in a private network, where the test can cut links between nodes.
//!
//! A network namespace belongs to a thread, so the test gets a thread of its own. Creating the namespace requires root.
//! Outside CI, if the user is not root, these tests report that they were skipped and pass.

use chronik_testkit::Network;

use crate::filesystem::skip;

/// Runs a test that cuts links.
pub(super) fn with_links(name: &str, test: impl AsyncFnOnce(Network) + Send + 'static) {
    if let Err(error) = std::thread::spawn(Network::isolate_thread).join().unwrap() {
        return skip(name, &format!("cannot make a network namespace: {error}"));
    }
    let thread = std::thread::spawn(|| {
        Network::isolate_thread().unwrap();
        let network = Network::new(0).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime.unwrap().block_on(test(network));
    });
    if let Err(panic) = thread.join() {
        std::panic::resume_unwind(panic);
    }
}
