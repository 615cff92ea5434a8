//! A file in the data directory that holds one time.
//!
//! ```text
//! 1 <time in ms, 20 digits> <CRC-32C of the text before it, 8 hex digits>
//! ```

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use chronik_io::fs::{OpenMode, read_up_to};
use chronik_io::{Env, task};
use chronik_types::Timestamp;

/// Returns `None` if the file is missing or corrupt.
pub(crate) fn read(env: &Env, path: &Path) -> Option<Timestamp> {
    let file = env.disk.open(path, OpenMode::Read).ok()?;
    decode(&read_up_to(&*file, 0, 64).ok()?)
}

/// Overwrites the file in place, which needs no free space. The line has a fixed length.
pub(crate) async fn write(env: &Env, path: PathBuf, time: Timestamp) -> io::Result<()> {
    let disk = Arc::clone(&env.disk);
    let line = Bytes::from(encode(time));
    let write = move || {
        let file = disk.open(&path, OpenMode::CreateOrOpen)?;
        file.write_at(&[line], 0).map(|()| file)
    };
    task::blocking(write).await?.sync().await
}

fn encode(time: Timestamp) -> String {
    let text = format!("1 {:020} ", time.as_millis());
    format!("{text}{:08x}\n", chronik_log::checksum(text.as_bytes()))
}

fn decode(bytes: &[u8]) -> Option<Timestamp> {
    let text = std::str::from_utf8(bytes).ok()?;
    let time = Timestamp::from_millis(text.split(' ').nth(1)?.parse().ok()?);
    (encode(time) == text).then_some(time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_file_of_version_1_is_read_and_a_corrupt_one_is_not() {
        let stored = "1 00000001799168400000 9506328a\n";
        assert_eq!(
            decode(stored.as_bytes()),
            Some(Timestamp::from_millis(1_799_168_400_000))
        );
        assert_eq!(decode(stored.replace("799", "899").as_bytes()), None);
    }
}
