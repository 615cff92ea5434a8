//! Encodes and parses pins. A pin is stored with a restored topic and identifies the manifests that the restore reads,
//! so that a resumed run reads the same ones. No I/O.
//!
//! The pin is stored in `chronik.import.source`, after `backup/<cluster id>/<topic id>/`. It includes a short
//! fingerprint of each partition's manifest. Out of scope: fingerprints for more than 3,200 partitions, because they do
//! not fit in the setting's value. Without fingerprints, a manifest that is uploaded late makes the restore fail.

use chronik_remote::{Choice, Fingerprint, PartitionPoint};
use chronik_types::Timestamp;
use crc_fast::CrcAlgorithm;

const FINGERPRINT_DIGITS_MAX: usize = 800;
const DIGIT_BITS: u32 = 4;

/// The values of `--generation`, `--at` and `--since`, which select the records to restore. Each is 0 if it is not
/// given.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct RecordOptions {
    pub(super) generation: usize,
    pub(super) at: i64,
    pub(super) since: i64,
}

/// Details of the first run of a restore, which created the topic at the target.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct FirstRun {
    /// The time of the newest index that the run read.
    pub(super) written: i64,
    /// The values of `--at` and `--since`, if they were given as ages.
    pub(super) at_age: Option<i64>,
    pub(super) since_age: Option<i64>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Pin {
    /// `None` in a pin written by release 0.3.0.
    pub(super) first_run: Option<FirstRun>,
    /// The time of the newest manifest.
    until: i64,
    pub(super) covered: i64,
    pub(super) asked: RecordOptions,
    /// A checksum of the names of all manifests.
    pub(super) digest: u64,
    /// The partition count. `None` in a pin written by release 0.3.0.
    pub(super) partitions: Option<i32>,
    /// The fingerprints of the partitions' manifests, as hexadecimal digits. Each digit holds either one fingerprint or
    /// four.
    fingerprints: String,
    /// The cut of the first run. `None` in a pin written before release 0.8.0.
    pub(super) cut: Option<i64>,
}

/// The number of bits per fingerprint. Returns `None` if there are too many partitions for fingerprints.
const fn bits(partitions: usize) -> Option<u32> {
    match partitions {
        _ if partitions <= FINGERPRINT_DIGITS_MAX => Some(DIGIT_BITS),
        _ if partitions <= FINGERPRINT_DIGITS_MAX * DIGIT_BITS as usize => Some(1),
        _ => None,
    }
}

fn fingerprints(points: &[PartitionPoint]) -> String {
    let Some(bits) = bits(points.len()) else {
        return String::new();
    };
    let digits = points.chunks((DIGIT_BITS / bits) as usize).map(|points| {
        let values = points
            .iter()
            .map(|point| Fingerprint::of(point.newest, bits).value);
        let digit = values.rfold(0, |digit, value| digit << bits | u32::from(value));
        char::from_digit(digit, 16).expect("it has four bits")
    });
    digits.collect()
}

impl Pin {
    pub(super) fn of(points: &[PartitionPoint], asked: RecordOptions, first_run: FirstRun) -> Self {
        let names = points.iter().map(|point| {
            point
                .newest
                .map(|version| version.to_string())
                .unwrap_or_default()
        });
        let names = names.collect::<Vec<_>>().join(",");
        let times = points.iter().filter_map(|point| Some(point.newest?.time));
        Self {
            first_run: Some(first_run),
            until: times.max().unwrap_or_default().as_millis(),
            covered: super::source::covered(points).as_millis(),
            asked,
            digest: crc_fast::checksum(CrcAlgorithm::Crc64Nvme, names.as_bytes()),
            partitions: i32::try_from(points.len()).ok(),
            fingerprints: fingerprints(points),
            cut: None,
        }
    }

    /// Returns the criteria that select the partition's pinned manifest again.
    pub(super) fn choice(&self, partition: i32) -> Choice {
        let fingerprint = || {
            let bits = bits(usize::try_from(self.partitions?).ok()?)?;
            let position = u32::try_from(partition).ok()?.checked_mul(bits)?;
            let digit = self
                .fingerprints
                .as_bytes()
                .get((position / DIGIT_BITS) as usize)?;
            let value = char::from(*digit).to_digit(16)? >> (position % DIGIT_BITS);
            let value = u8::try_from(value % (1 << bits)).ok()?;
            Some(Fingerprint { bits, value })
        };
        Choice {
            until: Some(Timestamp::from_millis(self.until)),
            fingerprint: fingerprint(),
            generation: Some(self.asked.generation).filter(|number| *number > 0),
        }
    }

    pub(super) fn encode(&self) -> String {
        let RecordOptions {
            generation,
            at,
            since,
        } = self.asked;
        let digest = self.digest;
        let first = format!(
            "1/{}/{}/{generation}/{at}/{digest}",
            self.until, self.covered
        );
        let Some((partitions, run)) = self.partitions.zip(self.first_run) else {
            return first;
        };
        let at_age = run.at_age.unwrap_or(-1);
        let since_age = run.since_age.unwrap_or(-1);
        let cut = self.cut.map(|cut| format!("/{cut}")).unwrap_or_default();
        format!(
            "{first}/{since}/{}/{at_age}/{since_age}/{partitions}/{}{cut}",
            run.written, self.fingerprints
        )
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.strip_prefix("1/")?.split('/');
        let mut pin = Self {
            until: parts.next()?.parse().ok()?,
            covered: parts.next()?.parse().ok()?,
            asked: RecordOptions {
                generation: parts.next()?.parse().ok()?,
                at: parts.next()?.parse().ok()?,
                since: 0,
            },
            digest: parts.next()?.parse().ok()?,
            first_run: None,
            partitions: None,
            fingerprints: String::new(),
            cut: None,
        };
        if let Some(since) = parts.next() {
            pin.asked.since = since.parse().ok()?;
            let mut number = || parts.next()?.parse::<i64>().ok();
            pin.first_run = Some(FirstRun {
                written: number()?,
                at_age: Some(number()?).filter(|age| *age >= 0),
                since_age: Some(number()?).filter(|age| *age >= 0),
            });
            pin.partitions = Some(parts.next()?.parse().ok().filter(|number| *number >= 0)?);
            parts.next()?.clone_into(&mut pin.fingerprints);
            pin.cut = parts.next().map(str::parse).transpose().ok()?;
        }
        Some(pin)
    }
}

#[cfg(test)]
mod tests {
    use chronik_remote::Version;

    use super::*;

    fn points(count: u64) -> Vec<PartitionPoint> {
        let point = |number: u64| PartitionPoint {
            newest: (number * 7 % 23).checked_sub(1).map(|sequence| Version {
                epoch: 1,
                sequence,
                time: Timestamp::from_millis(50),
                suffix: 2,
            }),
            ..PartitionPoint::default()
        };
        (0..count).map(point).collect()
    }

    #[test]
    fn stored_pins_are_read_with_and_without_their_later_fields() {
        for text in [
            "1/50/40/2/60/99",
            "1/50/40/2/60/99/30/55/1000/-1/3/07e",
            "1/50/40/2/60/99/30/55/1000/-1/3/07e/35",
        ] {
            let pin = Pin::parse(text).unwrap();
            assert_eq!((pin.encode().as_str(), pin.asked.at), (text, 60));
            let value = pin
                .choice(2)
                .fingerprint
                .map(|fingerprint| fingerprint.value);
            assert_eq!(value, pin.partitions.map(|_| 14));
        }
        assert_eq!(
            Pin::of(&points(3), RecordOptions::default(), FirstRun::default()).fingerprints,
            "07e"
        );
    }

    #[test]
    fn each_partition_gets_its_own_fingerprint_back_within_the_limit_of_the_value() {
        for (count, bits) in [
            (800, Some(4)),
            (801, Some(1)),
            (3_200, Some(1)),
            (3_201, None),
        ] {
            let points = points(count);
            let text = Pin::of(&points, RecordOptions::default(), FirstRun::default()).encode();
            assert!(text.len() < 860);
            let pin = Pin::parse(&text).unwrap();
            for (id, point) in (0..).zip(&points) {
                let expected = bits.map(|bits| Fingerprint::of(point.newest, bits));
                assert_eq!(pin.choice(id).fingerprint, expected);
            }
        }
    }
}
