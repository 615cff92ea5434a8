//! Shared code of the fuzz targets: a table of Kafka's request types, and the check of one request body.

use std::ops::RangeInclusive;
use std::sync::LazyLock;

use bytes::Bytes;
use chronik_protocol::{Decoder, Encoder, Limits, Message, Trailing, generated};

/// The decoding limits are small, so that short inputs reach them.
pub const LIMITS: Limits = Limits {
    elements_max: 1000,
    tagged_max: 20,
    memory_max: 64 << 10,
};

/// One of Kafka's requests.
pub struct RequestType {
    /// The message name, such as `ProduceRequest`.
    pub name: &'static str,
    /// The versions in the schema.
    pub versions: RangeInclusive<i16>,
    /// Decodes a body in a version, and panics if a property does not hold.
    pub check: fn(Bytes, i16),
}

/// Every request that has a codec, whether a node serves it or not.
pub static REQUESTS: LazyLock<Vec<RequestType>> = LazyLock::new(|| {
    macro_rules! table {
        ($($name:ident)*) => {
            vec![$(RequestType {
                name: generated::$name::NAME,
                versions: generated::$name::VERSIONS,
                check: check::<generated::$name>,
            }),*]
        };
    }
    let mut all = chronik_protocol::for_each_message!(table);
    all.retain(|message| message.name.ends_with("Request"));
    all
});

/// Checks that a body that decodes stays within the memory limit, and that its encoding is unchanged by another decode
/// and encode.
fn check<M: Message>(body: Bytes, version: i16) {
    let mut decoder = Decoder::new(body, LIMITS);
    let Ok(message) = M::decode(&mut decoder, version) else {
        return;
    };
    let charged = decoder.finish(Trailing::Accept).unwrap_or(0);
    assert!(charged <= LIMITS.memory_max);
    let encoded = encode(&message, version);
    let again = M::decode(
        &mut Decoder::new(encoded.clone(), Limits::default()),
        version,
    );
    assert_eq!(
        encode(&again.expect("its encoding decodes"), version),
        encoded
    );
}

fn encode<M: Message>(message: &M, version: i16) -> Bytes {
    let mut encoder = Encoder::new();
    let encoded = message.encode(&mut encoder, version);
    encoded.expect("what was decoded can be encoded");
    encoder.finish().into_bytes()
}
