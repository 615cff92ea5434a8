//! Writes and reads numbered records of 1 KB with librdkafka's default settings, which do not check CRCs.

use std::io::Write as _;
use std::ops::Range;
use std::process::{Command, Stdio};

use crate::filesystem::has_program;

pub(crate) fn is_installed(test: &str) -> bool {
    has_program(test, "kcat")
}

pub(crate) fn value(number: usize) -> String {
    format!("{number:07}{}", ".".repeat(993))
}

fn kcat(bootstrap: &str, topic: &str) -> Command {
    let mut command = Command::new("timeout");
    command.args(["50", "kcat", "-q", "-b", bootstrap, "-t", topic]);
    command
}

/// Produces the records, and returns once all are acknowledged. Each record's key is its number.
#[track_caller]
pub(crate) fn produce(bootstrap: &str, topic: &str, numbers: Range<usize>, per_batch: usize) {
    let mut command = kcat(bootstrap, topic);
    command.args([
        "-P",
        "-K:",
        "-Xenable.idempotence=true",
        &format!("-Xbatch.num.messages={per_batch}"),
    ]);
    let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
    let lines: Vec<_> = numbers
        .map(|number| format!("{number}:{}\n", value(number)))
        .collect();
    child
        .stdin
        .take()
        .unwrap()
        .write_all(lines.concat().as_bytes())
        .unwrap();
    assert!(
        child.wait().unwrap().success(),
        "not all records were acknowledged"
    );
}

/// Reads a topic to its end, which must hold exactly these records.
#[track_caller]
pub(crate) fn assert_holds(bootstrap: &str, topic: &str, numbers: Range<usize>) {
    let output = kcat(bootstrap, topic).args(["-C", "-e"]).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let mut values: Vec<_> = text.lines().collect();
    values.sort_unstable();
    assert_eq!(
        values.len(),
        numbers.len(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let changed = numbers
        .zip(values)
        .filter(|(number, read)| value(*number) != *read);
    assert_eq!(changed.count(), 0, "changed values");
}
