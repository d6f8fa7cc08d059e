//! The checks that `raftctl` and the administration port of a service share.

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
