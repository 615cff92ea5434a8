//! Tries each kind of request on a store.

use std::io;

use bytes::Bytes;
use chronik_io::store::Store;
use chronik_types::Uuid;

const CONTENT: &[u8] = b"written by chronik backup check, and safe to delete";

/// Returns the operations in the order in which they were tried, each with its result. After a failed put, only the
/// listing is tried.
pub async fn check(store: &Store, random: Uuid) -> Vec<(&'static str, Result<(), String>)> {
    let objects = &store.objects;
    let key = format!("check-{random}");
    let to_outcome = |result: io::Result<bool>, wrong: &str| match result {
        Ok(true) => Ok(()),
        Ok(false) => Err(wrong.to_owned()),
        Err(error) => Err(error.to_string()),
    };
    let parts = CONTENT.chunks(20).map(Bytes::from_static).collect();
    if let Err(error) = objects.put(&key, parts).await {
        let listed = to_outcome(objects.list("").await.map(|_| true), "");
        return vec![("put", Err(error.to_string())), ("list", listed)];
    }
    let read = objects
        .get(&key, 11..31)
        .await
        .map(|bytes| bytes == CONTENT[11..31]);
    let listed = objects.list("").await.map(|names| names.contains(&key));
    let deleted = async {
        objects.delete(&key).await?;
        match objects.get(&key, 0..1).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
            read => read.map(|_| false),
        }
    };
    vec![
        ("put", Ok(())),
        (
            "ranged get",
            to_outcome(read, "the store returns other bytes than were written"),
        ),
        (
            "list",
            to_outcome(
                listed,
                "the store does not list a new object at once, which the backup needs",
            ),
        ),
        (
            "delete",
            to_outcome(deleted.await, "the object is still there"),
        ),
    ]
}
