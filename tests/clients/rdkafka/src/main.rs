//! Client tests and load generators that use librdkafka through the `rdkafka` crate.
//!
//! `roundtrip` is a client suite. `produce` and `consume` put load on a broker and print one line of JSON. `steady`,
//! `paced` and `follow` show what a client sees while nodes stop and start. `cargo xtask clients`, `compare` and
//! `accept` run this program.
//!
//! Only `follow` needs a group coordinator. The other consumers assign their partitions manually, and set a group id
//! only because librdkafka requires one.

mod args;
mod client;
mod follow;
mod load;
mod paced;
mod roundtrip;
mod steady;

use args::Args;
use std::process::ExitCode;

const USAGE: &str = "rdkafka-clients COMMAND [--NAME VALUE]...
  roundtrip    --bootstrap H:P [--only PREFIX]...
  produce      --bootstrap H:P --topic T --records N [--partitions 1] [--size 1024]
               [--batch-bytes 65536] [--acks all] [--compression none] [--keys 0]
               [--idempotent false] [--linger-ms 5] [--producers 1] [--create true]
  consume      --bootstrap H:P --topic T --records N [--max-fetch-bytes N]
  steady       --bootstrap H:P --topic T --partition N [--every-ms 5] [--stream 1]
               [--socket-timeout-ms 60000]
  paced        --bootstrap H:P --topic T --partitions N [--first 0] [--size 10000]
               [--every-ms 1]
  follow       --bootstrap H:P --topic T --group G
  delete       --bootstrap H:P --topic T
  version
`produce` creates the topic if it is not there, with [--replicas 1] and
[--config KEY=VALUE]... A value begins with its number.";

fn main() -> ExitCode {
    let mut words = std::env::args().skip(1);
    let command = words.next().unwrap_or_default();
    let result = Args::read(words).and_then(|args| match command.as_str() {
        "roundtrip" => roundtrip::run(args),
        "produce" => load::produce(args),
        "consume" => load::consume(args),
        "steady" => steady::run(args),
        "paced" => paced::run(args),
        "follow" => follow::run(args),
        "delete" => client::delete(args),
        "version" => {
            let (_, version) = rdkafka::util::get_rdkafka_version();
            println!("librdkafka {version}");
            args.end()
        }
        _ => Err(USAGE.to_owned()),
    });
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(reason) => {
            eprintln!("{reason}");
            ExitCode::FAILURE
        }
    }
}
