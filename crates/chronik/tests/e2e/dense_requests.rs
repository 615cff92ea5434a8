//! Tests that the densest requests of every API and version are served without hitting a decoding limit. The densest
//! request has the most array elements per byte.
//!
//! The requests are built from the schema, so a new API or field is covered without a change here.

use std::io::{Read as _, Write as _};

use chronik_client::Connection;
use chronik_protocol::generated as m;
use chronik_protocol::{BatchBuilder, Codec};

use crate::node::{Node, data_dir};
use crate::wire::{batch, connect, frame, header, produce_request, recent};

const SCHEMA: &str = include_str!("../../../chronik-protocol/schema/messages.txt");
/// The length of the long array in each request. The decoder's memory limit is a fixed allowance plus an allowance per
/// request byte. With an array of this length, the fixed allowance is too small to hide a per-byte allowance that is
/// too low.
const ELEMENTS: usize = 1_000;

/// A line of the schema, with the lines that are indented below it.
struct Line {
    words: Vec<&'static str>,
    children: Vec<Self>,
}

impl Line {
    fn parse_all(lines: &[&'static str], indent: usize) -> Vec<Self> {
        let is_child = |line: &str| line.len() - line.trim_start().len() > indent;
        let blocks = lines.chunk_by(|_, next| is_child(next));
        let parse = |block: &[&'static str]| Self {
            words: block[0].split_whitespace().collect(),
            children: Self::parse_all(&block[1..], indent + 2),
        };
        blocks.map(parse).collect()
    }

    fn option(&self, prefix: &str) -> Option<&'static str> {
        self.words.iter().find_map(|word| word.strip_prefix(prefix))
    }
}

fn includes(versions: &str, version: i16) -> bool {
    let number = |text: &str| text.parse::<i16>().unwrap();
    match (versions, versions.split_once(['+', '-'])) {
        ("*", _) => true,
        ("none", _) => false,
        (_, Some((first, ""))) => number(first) <= version,
        (_, Some((first, last))) => (number(first)..=number(last)).contains(&version),
        (only, None) => number(only) == version,
    }
}

/// Writes a request in which every value has its smallest encoding.
struct Writer<'a> {
    message: &'a Line,
    version: i16,
    is_flexible: bool,
    /// The nested arrays that lead from the message to the long array.
    path: &'a [&'a Line],
    /// The length of each array that is nested inside an element of the long array.
    nested: usize,
    bytes: Vec<u8>,
}

impl<'a> Writer<'a> {
    /// Returns the untagged fields that a message or an array element has in this version.
    fn fields(&self, parent: &'a Line) -> Vec<&'a Line> {
        let name = parent.words[1].trim_start_matches("[]");
        let mut shared = self.message.children.iter();
        let shared = shared.find(|line| line.words[..2] == ["struct", name]);
        let is_present = |field: &&Line| {
            field.words[0] != "struct"
                && field.option("tag=").is_none()
                && includes(field.words[2], self.version)
        };
        let fields = shared.unwrap_or(parent).children.iter();
        fields.filter(is_present).collect()
    }

    /// The paths to all arrays below `parent`.
    fn arrays(&self, parent: &'a Line) -> Vec<Vec<&'a Line>> {
        let fields = self.fields(parent).into_iter();
        let arrays = fields.filter(|field| field.words[1].starts_with("[]"));
        let paths = arrays.flat_map(|array| {
            let below = self.arrays(array).into_iter().chain([Vec::new()]);
            below.map(move |path| [vec![array], path].concat())
        });
        paths.collect()
    }

    fn length(&mut self, length: usize, classic_bytes: usize) {
        if !self.is_flexible {
            let bytes = (length as u64).to_be_bytes();
            return self.bytes.extend(&bytes[8 - classic_bytes..]);
        }
        let mut rest = length + 1;
        while rest >= 0x80 {
            self.bytes.push(rest.to_le_bytes()[0] | 0x80);
            rest >>= 7;
        }
        self.bytes.push(rest.to_le_bytes()[0]);
    }

    fn structure(&mut self, parent: &'a Line, depth: usize) {
        for field in self.fields(parent) {
            let Some(kind) = field.words[1].strip_prefix("[]") else {
                self.value(field, field.words[1], depth + 1);
                continue;
            };
            let count = match self.path.get(depth) {
                None => self.nested,
                Some(array) if !std::ptr::eq(*array, field) => 0,
                Some(_) if depth + 1 == self.path.len() => ELEMENTS,
                Some(_) => 1,
            };
            self.length(count, 4);
            for _ in 0..count {
                self.value(field, kind, depth + 1);
            }
        }
        self.bytes.extend(self.is_flexible.then_some(0));
    }

    fn value(&mut self, field: &'a Line, kind: &str, depth: usize) {
        match kind {
            "int16" if field.words[0] == "Acks" => self.bytes.extend([0, 1]),
            "bool" | "int8" => self.bytes.push(0),
            "int16" | "uint16" => self.bytes.extend([0; 2]),
            "int32" => self.bytes.extend([0; 4]),
            "int64" | "float64" => self.bytes.extend([0; 8]),
            "uuid" => self.bytes.extend([0; 16]),
            "string" => self.length(0, 2),
            "bytes" => self.length(0, 4),
            // The smallest `records` value is one batch header, which has 61 bytes.
            "records" => {
                self.length(61, 4);
                self.bytes.extend([0; 61]);
            }
            _ if field.option("null=").is_some() && kind == field.words[1] => self.bytes.push(0xff),
            _ => self.structure(field, depth),
        }
    }
}

/// For each array of a request, returns frames in which that array is long, each with a description.
fn dense_frames(message: &Line, key: i16, version: i16) -> Vec<(String, Vec<u8>)> {
    let is_flexible = includes(message.option("flexible=").unwrap(), version);
    let start = [
        header(key, version),
        Vec::from_iter(is_flexible.then_some(0)),
    ]
    .concat();
    let writer = |path, nested| Writer {
        message,
        version,
        is_flexible,
        path,
        nested,
        bytes: start.clone(),
    };
    let paths = writer(&[], 0).arrays(message);
    let mut frames = Vec::new();
    for path in &paths {
        // Nested arrays are never empty in Produce (key 0), because no producer sends a topic without a batch.
        let least = usize::from(key == 0);
        for nested in least..=1 {
            let mut writer = writer(path, nested);
            writer.structure(message, 0);
            let array = path.last().unwrap().words[0];
            let name = format!("{} v{version} {array}", message.words[1]);
            frames.push((name, frame(&writer.bytes)));
        }
    }
    frames.dedup();
    frames
}

#[tokio::test]
async fn the_densest_request_of_every_api_and_version_gets_a_response() {
    let dir = data_dir();
    let node = Node::start_with(dir.path(), &["--set", "offsets.topic.num.partitions=1"]);
    let connection = Connection::connect(&node.kafka).await.unwrap();
    let served = connection.call(&m::ApiVersionsRequest::default(), 0).await;
    let lines = SCHEMA.lines();
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let messages = Line::parse_all(&lines.collect::<Vec<_>>(), 0);
    let mut socket = connect(&node.kafka);
    let mut sent = 0;
    let mut refused = Vec::new();
    for api in served.unwrap().api_keys {
        let key = format!("key={}", api.api_key);
        let mut messages = messages.iter();
        let message = messages.find(|line| line.words[2..4] == ["request", &key]);
        let message = message.unwrap();
        let versions = (api.min_version..=api.max_version)
            .filter(|version| includes(message.option("versions=").unwrap(), *version));
        for (name, frame) in versions.flat_map(|v| dense_frames(message, api.api_key, v)) {
            sent += 1;
            socket.write_all(&frame).unwrap();
            let mut size = [0; 4];
            if socket.read_exact(&mut size).is_err() {
                refused.push(name);
                socket = connect(&node.kafka);
                continue;
            }
            let mut response = vec![0; u32::from_be_bytes(size) as usize];
            socket.read_exact(&mut response).unwrap();
        }
    }
    assert_eq!(refused, [""; 0]);
    assert!(sent > 300, "only {sent} requests were built");
}

#[tokio::test]
async fn one_tiny_record_for_each_of_200_topics_is_acknowledged() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let connection = Connection::connect(&node.kafka).await.unwrap();
    let names: Vec<_> = (0..200).map(|number| number.to_string()).collect();
    let topics = names
        .iter()
        .map(|name| m::create_topics_request::CreatableTopic {
            name: name.as_str().into(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        });
    let create = m::CreateTopicsRequest {
        topics: topics.collect(),
        ..Default::default()
    };
    connection.call(&create, 7).await.unwrap();
    let mut smallest = BatchBuilder::new(Codec::None);
    smallest.push(recent(), None, None, &[]).unwrap();
    for records in [batch(Codec::None, &[7; 21]), smallest.build().unwrap()] {
        let requests = names
            .iter()
            .map(|name| produce_request(name, 0, records.clone()));
        let request = m::ProduceRequest {
            topic_data: requests.flat_map(|single| single.topic_data).collect(),
            ..produce_request("", 0, records.clone())
        };
        let topics = connection.call(&request, 9).await.unwrap().responses;
        let results = topics.iter().flat_map(|topic| &topic.partition_responses);
        assert_eq!(results.filter(|result| result.error_code == 0).count(), 200);
    }
}

#[tokio::test]
async fn a_fetch_may_have_tagged_fields_for_each_of_its_partitions() {
    let dir = data_dir();
    let node = Node::start(dir.path());
    let connection = Connection::connect(&node.kafka).await.unwrap();
    let partitions = (0..10_001).map(|partition| m::fetch_request::FetchPartition {
        partition,
        high_watermark: -1,
        ..Default::default()
    });
    let request = m::FetchRequest {
        topics: vec![m::fetch_request::FetchTopic {
            partitions: partitions.collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = connection.call(&request, 18).await.unwrap();
    assert_eq!(response.responses[0].partitions.len(), 10_001);
}
