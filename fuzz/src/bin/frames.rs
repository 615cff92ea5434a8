//! Fuzzes a client's frame without its size prefix: the request header, and then the body of the API that the header
//! names.

#![no_main]

use bytes::Bytes;
use chronik_fuzz::REQUESTS;
use chronik_protocol::decode_request_header;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let Ok(frame) = decode_request_header(&Bytes::copy_from_slice(input)) else {
        return;
    };
    assert!(input.ends_with(&frame.body));
    let api = Some(frame.api_key.name());
    let mut requests = REQUESTS.iter();
    if let Some(request) = requests.find(|request| request.name.strip_suffix("Request") == api) {
        (request.check)(frame.body, frame.version);
    }
});
