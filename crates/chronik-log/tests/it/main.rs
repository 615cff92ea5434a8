//! Tests of chronik-log from outside, one binary.

mod bursts;
mod bypass;
mod compact;
mod copied;
mod crash;
mod damage;
mod derived;
mod derived_table;
mod expiry;
mod faults;
mod full_disk;
mod gaps;
mod growth;
mod inspect;
mod journal;
mod paused_disk;
mod region;
mod removal;
mod restart;
mod retention;
mod roll;
mod snapshots;
mod support;
mod time;
mod transactions;
mod upkeep;
