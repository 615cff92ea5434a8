//! Remembers the reasons of recent rejections, so that each is logged once. A rejected peer or client retries at once,
//! for as long as the cause lasts.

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
    fn who_comes_again_and_again_is_news_once_and_with_another_reason() {
        let last = LogOnce::default();
        assert!(last.should_log("a", "another cluster".to_owned()));
        assert!(!last.should_log("a", "another cluster".to_owned()));
        assert!(last.should_log("a", "another secret".to_owned()));
        assert!(last.should_log("b", "another secret".to_owned()));
    }

    #[test]
    fn so_many_are_remembered_and_no_more() {
        let last = LogOnce::default();
        let refuse = |who| last.should_log(who, "unknown".to_owned());
        assert!((0..REFUSED_MAX).all(refuse));
        assert!(!refuse(0));
        assert!(refuse(REFUSED_MAX));
        assert!(refuse(0));
    }
}
