//! The coordinators from outside: requests, time and a log in, answers out.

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
