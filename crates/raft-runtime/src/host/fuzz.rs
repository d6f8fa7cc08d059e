//! The entry of the fuzzer into the decoders of requests between hosts, which are private.

use bytes::Bytes;

use super::requests::{
    Page, PageFormat, Request, Verdict, decode_failures, decode_groups, encode_failures,
    encode_groups,
};
use crate::driver::description::{Description, Question};
use crate::handle::change_codec::{
    decode_command, decode_request, decode_response, decode_version_request, encode_command,
    encode_request, encode_response, encode_version_request,
};

/// Gives the input to each decoder.
///
/// # Panics
///
/// If a value that was accepted changes when it is sent again.
pub fn fuzz_requests(input: &[u8]) {
    let bytes = || Bytes::copy_from_slice(input);
    if let Ok(request) = Request::decode(bytes()) {
        assert_eq!(Request::decode(request.encode()), Ok(request));
    }
    if let Some(verdict) = Verdict::decode(input) {
        assert_eq!(Verdict::decode(&verdict.encode()), Some(verdict));
    }
    if let Ok(page) = Page::decode(bytes()) {
        let format = if page.digest.is_some() { PageFormat::Second } else { PageFormat::First };
        let node = (page.incarnation, page.digest.unwrap_or_default());
        let again = Page::encode(format, node, page.replicas.iter().cloned());
        assert_eq!(Page::decode(again), Ok(Page { is_last: true, ..page }));
    }
    if let Ok(groups) = decode_groups(bytes()) {
        assert_eq!(decode_groups(encode_groups(&groups.clone().map(Vec::from_iter))), Ok(groups));
    }
    if let Ok(failures) = decode_failures(bytes()) {
        assert_eq!(decode_failures(encode_failures(&failures)), Ok(failures));
    }
    if let Some((group, question)) = Question::decode(bytes()) {
        assert_eq!(Question::decode(question.encode(group)), Some((group, question)));
    }
    if let Ok(description) = Description::decode(bytes()) {
        assert_eq!(Description::decode(description.encode()), Ok(description));
    }
    if let Some(group) = decode_version_request(bytes()) {
        assert_eq!(decode_version_request(encode_version_request(group)), Some(group));
    }
    if let Ok((group, command, limit)) = decode_command(bytes()) {
        let again = encode_command(group, &command, limit);
        assert_eq!(decode_command(again), Ok((group, command, limit)));
    }
    if let Ok((group, change, limit)) = decode_request(bytes()) {
        let again = encode_request(group, &change, limit);
        assert_eq!(decode_request(again), Ok((group, change, limit)));
    }
    if let Ok(response) = decode_response(bytes()) {
        assert_eq!(decode_response(encode_response(&response)), Ok(response));
    }
}
