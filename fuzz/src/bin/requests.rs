//! Fuzzes request bodies. The first two bytes select the request type and one of its versions.

#![no_main]

use bytes::Bytes;
use chronik_fuzz::REQUESTS;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let [request, version, body @ ..] = input else {
        return;
    };
    let request = &REQUESTS[usize::from(*request) % REQUESTS.len()];
    if let Some(version) = request.versions.clone().cycle().nth(usize::from(*version)) {
        (request.check)(Bytes::copy_from_slice(body), version);
    }
});
