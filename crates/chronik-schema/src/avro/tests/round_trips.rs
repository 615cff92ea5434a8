//! Properties of decoding and encoding, on generated schemas and payloads.

use super::{record, schema};
use crate::avro::binary::{begin_block, write_bytes, write_count, write_long};
use crate::avro::model::{Id, Kind, Logical, Types};

/// Types that are easy to mistake for each other in a union, grouped by the name of their union branch.
const SCALARS: &[&[&str]] = &[
    &["'null'"],
    &["'boolean'"],
    &["'float'"],
    &["'double'"],
    &["'string'"],
    &[
        "'int'",
        "{'type':'int','logicalType':'date'}",
        "{'type':'int','logicalType':'time-millis'}",
    ],
    &[
        "'long'",
        "{'type':'long','logicalType':'time-micros'}",
        "{'type':'long','logicalType':'timestamp-millis'}",
        "{'type':'long','logicalType':'timestamp-nanos'}",
        "{'type':'long','logicalType':'local-timestamp-micros'}",
    ],
    &[
        "'bytes'",
        "{'type':'bytes','logicalType':'decimal','precision':60}",
        "{'type':'bytes','logicalType':'decimal','precision':60,'scale':2}",
        "{'type':'bytes','logicalType':'big-decimal'}",
    ],
    &["{'type':'enum','name':'E','symbols':['NaN','AAAA','x']}"],
    &["{'type':'fixed','name':'F','size':3}"],
    &["{'type':'fixed','name':'U','size':16,'logicalType':'uuid'}"],
    &["{'type':'fixed','name':'P','size':12,'logicalType':'duration'}"],
    &["{'type':'fixed','name':'D','size':20,'logicalType':'decimal','precision':47,'scale':9}"],
];
const WORDS: &[&str] = &[
    "x",
    "y",
    "map",
    "int",
    "null",
    "NaN",
    "AAAA",
    "1",
    "1970-01-01",
    "é\"\n",
];

/// A SplitMix64 random number generator, so that a failure is reproducible.
struct Generator(u64);

impl Generator {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, end: usize) -> usize {
        self.next() as usize % end
    }

    fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    fn any_type(&mut self, depth: usize) -> String {
        let kinds = SCALARS.len() + if depth < 3 { 5 } else { 0 };
        if self.below(2) == 0 {
            let kind = self.below(kinds);
            return self.type_of_kind(kind, depth);
        }
        let mut chosen = indexmap::IndexSet::new();
        for _ in 0..=self.below(6) {
            chosen.insert(self.below(kinds));
        }
        let branches = chosen.iter().map(|kind| self.type_of_kind(*kind, depth));
        format!("[{}]", branches.collect::<Vec<_>>().join(","))
    }

    fn type_of_kind(&mut self, kind: usize, depth: usize) -> String {
        match kind.checked_sub(SCALARS.len()) {
            None => self.pick(SCALARS[kind]).to_owned(),
            Some(0) => format!("{{'type':'array','items':{}}}", self.any_type(depth + 1)),
            Some(1) => format!("{{'type':'map','values':{}}}", self.any_type(depth + 1)),
            Some(_) => {
                let first = self.below(3);
                let count = self.below(3);
                let fields = WORDS[first..first + count]
                    .iter()
                    .map(|name| format!("{{'name':'{name}','type':{}}}", self.any_type(depth + 1)));
                let fields = fields.collect::<Vec<_>>().join(",");
                record(&format!("R{}", self.next()), &fields)
            }
        }
    }

    /// Returns a random `i64`. Small and large magnitudes are equally likely.
    fn long(&mut self) -> i64 {
        self.next() as i64 >> self.below(64)
    }

    fn bytes(&mut self, length: usize) -> Vec<u8> {
        (0..length).map(|_| self.next() as u8).collect()
    }

    /// Returns the unscaled bytes of a decimal. The first byte is never sign padding, so re-encoding gives the same
    /// bytes.
    fn digits(&mut self) -> Vec<u8> {
        let length = self.below(20);
        [vec![1 + self.below(254) as u8], self.bytes(length)].concat()
    }

    fn value(&mut self, types: &Types, id: Id, out: &mut Vec<u8>) {
        match (&types[id].kind, types[id].logical) {
            (Kind::Null, _) => {}
            (Kind::Boolean, _) => out.push(self.pick(&[0, 1])),
            (Kind::Int, _) => write_long(out, (self.long() as i32).into()),
            (Kind::Long, _) => write_long(out, self.long()),
            (Kind::Float, _) => {
                let any = f32::from_bits(self.next() as u32).max(f32::NEG_INFINITY);
                out.extend(self.pick(&[any, -0.0, 0.25, f32::NAN]).to_le_bytes());
            }
            (Kind::Double, _) => {
                let any = f64::from_bits(self.next()).max(f64::NEG_INFINITY);
                out.extend(self.pick(&[any, 1.0, 0.25, f64::NAN]).to_le_bytes());
            }
            (Kind::String, _) => write_bytes(out, self.pick(WORDS).as_bytes()),
            (Kind::Bytes, Some(Logical::BigDecimal)) => {
                let mut inner = Vec::new();
                write_bytes(&mut inner, &self.digits());
                write_long(&mut inner, (self.long() as i32).into());
                write_bytes(out, &inner);
            }
            (Kind::Bytes, _) => write_bytes(out, &self.digits()),
            (Kind::Fixed(size), _) => {
                out.push(self.pick(&[0, 0xff]));
                out.extend(self.bytes(size - 1));
            }
            (Kind::Enum(of), _) => write_count(out, self.below(of.symbols.len())),
            (Kind::Union(branches), _) => {
                let index = self.below(branches.len());
                write_count(out, index);
                self.value(types, branches[index], out);
            }
            (Kind::Record(record), _) => {
                for field in record.fields.values() {
                    self.value(types, field.type_id, out);
                }
            }
            (kind @ (Kind::Array(inner) | Kind::Map(inner)), _) => {
                let first = self.below(5);
                let count = self.below(3);
                begin_block(out, count);
                for key in &WORDS[first..first + count] {
                    if matches!(kind, Kind::Map(_)) {
                        write_bytes(out, key.as_bytes());
                    }
                    self.value(types, *inner, out);
                }
                out.push(0);
            }
        }
    }
}

/// Calls `check` with generated schemas, and with valid payloads of each.
fn for_each_payload(check: impl Fn(&crate::Schema, Vec<u8>, &mut Generator)) {
    let mut generator = Generator(1);
    for _ in 0..600 {
        let schema = schema(&super::field(&generator.any_type(0)));
        let crate::Parsed::Avro(parsed) = &schema.0 else {
            panic!("the schema is Avro");
        };
        for _ in 0..20 {
            let mut payload = Vec::new();
            generator.value(&parsed.types, parsed.root, &mut payload);
            check(&schema, payload, &mut generator);
        }
    }
}

#[test]
fn a_decoded_payload_is_encoded_to_the_same_bytes() {
    for_each_payload(|schema, payload, _| {
        assert_eq!(schema.validate(&payload), Ok(()), "{schema:?}");
        let json = schema.decode(&payload).unwrap();
        assert_eq!(schema.encode(&json, None), Ok(payload), "{schema:?} {json}");
    });
}

#[test]
fn a_damaged_payload_is_invalid_or_keeps_its_value_through_a_round_trip() {
    for_each_payload(|schema, mut payload, generator| {
        let position = generator.below(payload.len() + 1);
        let end = payload.len().min(position + generator.below(2));
        payload.splice(position..end, generator.bytes(1));
        if schema.validate(&payload).is_ok() {
            let parse = |payload: &[u8]| crate::json::Json::parse(&schema.decode(payload).unwrap());
            let json = parse(&payload).unwrap();
            let again = schema.encode(&json.to_string(), None).unwrap();
            assert_eq!(parse(&again), Ok(json), "{schema:?}");
        }
    });
}
