//! Tests of chronik-log from outside, one binary.

mod compact;
mod copied;
mod crash;
mod faults;
mod inspect;
mod journal;
mod loan;
mod paused_disk;
mod restart;
mod retention;
mod roll;
mod support;
mod time;
mod upkeep;
