//! Black-box tests of the coordinators: they feed in requests, time and a log, and check the responses.

mod bench;
mod consumer;
mod joining;
mod leaving;
mod loading;
mod offsets;
mod property;
mod retention;
mod share;
mod static_members;
mod storing;
mod streams;
mod syncing;
mod transaction_shard;
mod transactions;
