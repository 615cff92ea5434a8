//! Remembers the reasons for recent rejections, so that each reason is logged only once. A rejected peer or client
//! keeps retrying for as long as the cause lasts, so logging every rejection would flood the log.

use std::collections::BTreeMap;

use chronik_io::sync::Mutex;

/// The maximum number of remembered keys. When the limit is exceeded, all keys are forgotten, and their next rejections
/// are logged again.
const REFUSED_MAX: usize = 64;

/// The last rejection reason for each key.
#[derive(Debug)]
pub(crate) struct LogOnce<K>(Mutex<BTreeMap<K, String>>);

impl<K> Default for LogOnce<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord> LogOnce<K> {
    /// Records a rejection. Returns `true` if this is the first rejection for the key, or if the reason has changed
    /// since the previous rejection.
    pub(crate) fn should_log(&self, refused: K, why: String) -> bool {
        let mut last = self.0.lock();
        if last.len() == REFUSED_MAX && !last.contains_key(&refused) {
            last.clear();
        }
        last.insert(refused, why.clone()) != Some(why)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_rejection_is_logged_again_only_if_its_reason_changes() {
        let last = LogOnce::default();
        assert!(last.should_log("a", "another cluster".to_owned()));
        assert!(!last.should_log("a", "another cluster".to_owned()));
        assert!(last.should_log("a", "another secret".to_owned()));
        assert!(last.should_log("b", "another secret".to_owned()));
    }

    #[test]
    fn all_keys_are_forgotten_when_the_limit_is_exceeded() {
        let last = LogOnce::default();
        let refuse = |key| last.should_log(key, "unknown".to_owned());
        assert!((0..REFUSED_MAX).all(refuse));
        assert!(!refuse(0));
        assert!(refuse(REFUSED_MAX));
        assert!(refuse(0));
    }
}
