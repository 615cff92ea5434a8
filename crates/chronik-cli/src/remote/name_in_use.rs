//! Explains why a topic cannot be restored into the cluster that it came from, and what to do instead.
//!
//! Usually the topic was deleted, and one of its clients has created it again. The new topic then has records that the
//! backup of the old one lacks, so the advice keeps the records of both.

use chronik_client::Client;
use chronik_import::Error;
use chronik_types::words::shell_word;
use clap::ArgMatches;

use crate::repeated_options;

/// Returns the cause and the remedy, if the error is about the name of a single topic that the cluster has.
pub(super) async fn advice(args: &ArgMatches, client: &Client, error: &Error) -> Option<String> {
    let candidates: Vec<_> = match error {
        Error::Ambiguous(listed) => listed.iter().map(|listed| &listed.topic).collect(),
        Error::NameTaken(topics, _) if topics.len() == 1 && !topics[0].name.starts_with('_') => {
            topics.iter().collect()
        }
        Error::NameTaken(..) | Error::Source(_) | Error::Target(_) | Error::Failed(_) => {
            return None;
        }
    };
    let name = &candidates.first()?.name;
    let existing = client.all_topics().await.ok()?;
    let new_id = existing.get(name)?.id?;
    let topic = shell_word(name);
    // A topic whose deletion the backup has not recorded yet is the one that was deleted last.
    let deleted = candidates.iter().filter(|candidate| candidate.id != new_id);
    let Some(old) =
        deleted.max_by_key(|candidate| (candidate.deleted.is_none(), candidate.deleted))
    else {
        return Some(format!(
            "already at the target, and never overwritten: {name}. It was not deleted; to restore a copy beside it, \
             add --as NAME, and --at TIME for an earlier state"
        ));
    };
    let old_id = old.id;
    let mut names = (1..).map(|number| {
        if number == 1 {
            format!("{name}-newer")
        } else {
            format!("{name}-newer-{number}")
        }
    });
    let newer = shell_word(names.find(|newer| !existing.contains_key(newer))?);
    let options = repeated_options::of_connection(args);
    let store = repeated_options::of_store(args);
    Some(format!(
        "topic {name} was deleted and then created again, usually by a client that still uses it. The restore never \
         overwrites the new topic.\n\
         To get the deleted topic back under its name, with the newer records at its end, stop its producers and \
         consumers, and run:\n  \
         chronik backup status{options} --wait 5m &&\n  \
         chronik backup restore{options}{store} --as {newer} --no-groups -- {new_id} &&\n  \
         chronik topic delete{options} {topic} &&\n  \
         chronik backup restore{options}{store} -- {old_id} &&\n  \
         chronik consume{options} {newer} --from-beginning --isolation-level read_committed --no-decode --json | \
         chronik produce{options} {topic} --json --ignore partition\n\
         Consumers then read the newer records again. Delete {newer} once you have checked the result.\n\
         To only read the deleted records, run `chronik backup restore{options}{store} --as NAME -- {old_id}`"
    ))
}
