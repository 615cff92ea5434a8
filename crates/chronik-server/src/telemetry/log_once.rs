//! Remembers the reasons of recent rejections, so that each is logged only once. Otherwise a rejected peer or client
//! would flood the log, because it keeps retrying for as long as the cause lasts.

use std::collections::BTreeMap;

use chronik_io::sync::Mutex;

/// The limit on remembered keys. When it is exceeded, all are forgotten and will be logged again.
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
    /// Records a rejection, and returns whether it is the key's first or has a different reason than the last.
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
