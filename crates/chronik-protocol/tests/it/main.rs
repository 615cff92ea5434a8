//! Tests the codec against bytes that Apache Kafka 4.4.0 writes, and against malformed input.
//!
//! `tests/data/*.jsonl.gz` holds one JSON object per line; the `vectors` module describes the contents.

mod debug_form;
mod fuzz;
mod golden;
mod hostile;
mod limits;
mod vectors;
