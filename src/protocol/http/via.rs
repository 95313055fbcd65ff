//! `Via: 1.1 pbcache` marks the request of a node that loads a key. It loads nothing, or an upstream that is this very ring would never answer.
//!
//! Lives here: how such a request is known. Not here: its way to the key's node, among the conditions of a read (`head`). RFC 9110 section 7.6.3.

/// Whether the value of a `Via` field names a node.
pub(super) fn names_node(value: &[u8]) -> bool {
    value.split(|byte| b" \t\r,".contains(byte)).any(|word| word.eq_ignore_ascii_case(b"pbcache"))
}

/// Whether these lines of a request have such a field.
pub(in crate::protocol) fn is_from_node(lines: &[u8]) -> bool {
    let mut fields = lines.split(|&byte| byte == b'\n').filter_map(|line| line.split_at_checked(b"via:".len()));
    fields.any(|(name, value)| name.eq_ignore_ascii_case(b"via:") && names_node(value))
}
