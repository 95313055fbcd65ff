//! etcd's `KV.Put` over gRPC: as much of HTTP/2 (RFC 9113) and HPACK (RFC 7541) as one call at a time needs.
//!
//! ```text
//!   --> HEADERS, DATA (end of stream)          frame = length 3 B | type 1 B | flags 1 B | stream 4 B | payload
//!   <-- HEADERS, DATA, HEADERS (end)           a call that fails ends without DATA, so no header needs to be decoded
//! ```
//!
//! The server's windows are not counted: it opens them long before one small request could fill them.
//!
//! Lives here: bytes. Not here: sockets (`puts`).

use std::io;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;

/// `:method: POST` and `:scheme: http` from the static table, then four fields that enter the dynamic table.
const FIRST_FIELDS: &[u8] = b"\x83\x86\x44\x14/etcdserverpb.KV/Put\x41\x04etcd\x5f\x10application/grpc\x40\x02te\x08trailers";
/// The same by index, as a real client sends them.
const LATER_FIELDS: &[u8] = b"\x83\x86\xc1\xc0\xbf\xbe";

/// The connection preface. Its window takes the answers to 20 million calls.
pub fn preface() -> Vec<u8> {
    let mut output = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    frame(SETTINGS, 0, 0, &[], &mut output);
    frame(WINDOW_UPDATE, 0, 0, &[&(1u32 << 30).to_be_bytes()], &mut output);
    output
}

/// The calls of one connection.
#[derive(Default)]
pub struct Calls {
    count: u32,
    /// The present call has got its message.
    has_message: bool,
}

impl Calls {
    pub fn put(&mut self, key: &[u8; 16], value: &[u8; 100], output: &mut Vec<u8>) {
        let (stream, fields) = (2 * self.count + 1, if self.count == 0 { FIRST_FIELDS } else { LATER_FIELDS });
        self.count += 1;
        frame(HEADERS, END_HEADERS, stream, &[fields], output);
        // Not compressed, 120 bytes; then the fields 1 and 2 of `PutRequest`, each with its length.
        frame(DATA, END_STREAM, stream, &[&[0, 0, 0, 0, 120], &[0x0a, 16], key, &[0x12, 100], value], output);
    }

    /// The calls that whole frames end, and the length of these frames.
    pub fn take(&mut self, input: &[u8], output: &mut Vec<u8>) -> io::Result<(usize, usize)> {
        let (mut count, mut rest) = (0, input);
        while let Some((&[high, middle, low, kind, flags, ..], behind)) = rest.split_first_chunk::<9>()
            && let Some((payload, behind)) = behind.split_at_checked(u32::from_be_bytes([0, high, middle, low]) as usize)
        {
            match kind {
                DATA => self.has_message = true,
                HEADERS if flags & END_STREAM == 0 => {}
                HEADERS if std::mem::take(&mut self.has_message) => count += 1,
                HEADERS | RST_STREAM | GOAWAY => {
                    return Err(io::Error::other(format!("etcd refuses a put: frame {kind}, \"{}\"", payload.escape_ascii())));
                }
                SETTINGS if flags & ACK == 0 => frame(SETTINGS, ACK, 0, &[], output),
                PING if flags & ACK == 0 => frame(PING, ACK, 0, &[payload], output),
                _ => {}
            }
            rest = behind;
        }
        Ok((count, input.len() - rest.len()))
    }
}

fn frame(kind: u8, flags: u8, stream: u32, parts: &[&[u8]], output: &mut Vec<u8>) {
    let length = parts.iter().map(|part| part.len() as u32).sum::<u32>().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes()].iter().chain(parts).for_each(|part| output.extend_from_slice(part));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_without_a_message_has_failed() {
        let (mut calls, mut good, mut bad) = (Calls::default(), Vec::new(), Vec::new());
        frame(HEADERS, END_HEADERS, 1, &[b"\x88"], &mut good);
        frame(DATA, 0, 1, &[&[0; 5]], &mut good);
        frame(HEADERS, END_HEADERS | END_STREAM, 1, &[b"\xbe"], &mut good);
        frame(HEADERS, END_HEADERS | END_STREAM, 3, &[b"\x88\xbe"], &mut bad);
        assert_eq!(calls.take(&good[..good.len() - 1], &mut Vec::new()).unwrap(), (0, 24));
        assert_eq!(calls.take(&good[24..], &mut Vec::new()).unwrap(), (1, 10));
        assert!(calls.take(&bad, &mut Vec::new()).is_err());
    }
}
