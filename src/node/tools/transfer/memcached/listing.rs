//! Lists the keys of a memcached, or of one node, by its crawler.
//!
//! Some releases of memcached hold a lock of their items while they wait for the reader. So the list is read without a pause, and no item
//! is asked for meanwhile. `metadump` is older than `mgdump`, and has the expiry that a server without meta commands tells nowhere else.
//!
//! Lives here: the request, its retries, its lines. Not here: keeping the keys (`sorter`).

use std::time::{Duration, Instant};

use percent_encoding::percent_decode;

use super::client::Client;
use crate::limits::SHORT_NAME_BYTES_MAX;
use crate::node::tools::transfer::progress::Progress;

pub(in crate::node::tools::transfer) struct Entry {
    pub name: Vec<u8>,
    /// Unix time by the server's clock, or 0 for none.
    pub expiry_s: u64,
}

/// Gives `found` each key, some of them more than once.
pub(in crate::node::tools::transfer) fn list(
    client: &mut Client,
    progress: &Progress,
    mut found: impl FnMut(Entry) -> Result<(), String>,
) -> Result<(), String> {
    let (begun, address) = (Instant::now(), client.address.clone());
    // A walk of the LRU lists, `all`, misses keys that are in use. Only old releases lack the walk of the hash table.
    let mut request = "lru_crawler metadump hash";
    loop {
        progress.describe(&format!("listing the keys of {address}"));
        let mut line = client.ask(request)?;
        while line == "OK" || line.starts_with("key=") {
            if line != "OK" {
                found(entry_of(&line).ok_or_else(|| client.unexpected(request.as_bytes(), &line))?)?;
                progress.advance(1);
            }
            line = client.line()?;
        }
        let remedy = match line.as_str() {
            "END" => return Ok(()),
            _ if line.starts_with("BADCLASS") && request.ends_with("hash") => {
                request = "lru_crawler metadump all";
                continue;
            }
            // The crawler serves another client or looks for expired items, or the hash table grows.
            _ if (line.starts_with("BUSY") || line.starts_with("ERROR locked")) && begun.elapsed() < BUSY_WAIT => {
                progress.describe(&format!("waiting for the crawler of {address}"));
                std::thread::sleep(BUSY_PAUSE);
                continue;
            }
            _ if line.starts_with("BUSY") || line.starts_with("ERROR locked") => "try again when its crawler is idle",
            _ if line.contains("crawler disabled") => "send it `lru_crawler enable`",
            _ => "its keys can be listed only from memcached 1.4.31 on, and without -X or --disable_dumping",
        };
        return Err(format!("{}; {remedy}", client.unexpected(request.as_bytes(), &line)));
    }
}

/// Reads `key=NAME exp=TIME ..`.
fn entry_of(line: &str) -> Option<Entry> {
    let field = |name: &str| line.split(' ').find_map(|word| word.strip_prefix(name));
    let name: Vec<u8> = percent_decode(field("key=")?.as_bytes()).collect();
    let expiry_s = field("exp=")?.parse::<i64>().ok()?.max(0) as u64;
    (name.len() <= 2 * SHORT_NAME_BYTES_MAX).then_some(Entry { name, expiry_s })
}

const BUSY_WAIT: Duration = Duration::from_secs(600);
const BUSY_PAUSE: Duration = Duration::from_millis(200);
