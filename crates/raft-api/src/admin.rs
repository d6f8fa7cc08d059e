//! The checks that `raftctl` and the administration port of a service share.

use std::net::IpAddr;

use tonic::codegen::http::uri::Authority;

/// Returns whether the value of a `Host` header names this machine.
///
/// Listening on a loopback address isn't enough to keep web sites out. A site can make its own name
/// resolve to 127.0.0.1, and a browser then lets it read the responses (DNS rebinding). Such a
/// request still has the site's name in its `Host` header.
///
/// ```
/// use raft_api::is_loopback_host;
///
/// for host in ["127.0.0.1:8000", "[::1]:8000", "localhost"] {
///     assert!(is_loopback_host(host));
/// }
/// for host in ["example.org:8000", "127.0.0.1.example.org", "example.org@localhost", ""] {
///     assert!(!is_loopback_host(host));
/// }
/// ```
pub fn is_loopback_host(header: &str) -> bool {
    let Ok(authority) = header.parse::<Authority>() else { return false };
    let host = authority.host();
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    let is_loopback = address.is_ok_and(|address| address.is_loopback());
    !header.contains('@') && (is_loopback || host.eq_ignore_ascii_case("localhost"))
}

/// Reads the ID of a service's node, which is a decimal number. The library prints the ID 12 as
/// `n12`, so that form is accepted too.
///
/// ```
/// use raft_api::parse_node_id;
///
/// assert_eq!([parse_node_id("12"), parse_node_id("n12")], [Some(12); 2]);
/// assert_eq!(parse_node_id("c"), None);
/// ```
pub fn parse_node_id(text: &str) -> Option<u64> {
    text.strip_prefix('n').unwrap_or(text).parse().ok()
}
