//! The pages of a SCAN, over any connection.
//!
//! Lives here: the cursor, and the form of a page. Not here: scans that see a whole ring (`connection`), repeated keys (`sorter`).

use super::Stop;
use super::connection::Reply;

/// The state of a SCAN.
#[derive(Default)]
pub(super) struct Cursor(Option<Vec<u8>>);

/// A reply of SCAN or HSCAN.
pub(super) struct Page<'a> {
    /// `None` for the last page.
    pub next: Option<&'a [u8]>,
    pub names: Vec<&'a [u8]>,
}

impl Cursor {
    /// The next keys, or `None` at the end. `ask` runs a command.
    pub fn next(
        &mut self,
        count: usize,
        ask: impl FnOnce(&[&[u8]]) -> Result<Reply, Stop>,
    ) -> Result<Option<Vec<Vec<u8>>>, Stop> {
        if self.0.as_deref() == Some(ENDS) {
            return Ok(None);
        }
        let reply = ask(&[b"SCAN", self.0.as_deref().unwrap_or(ENDS), b"COUNT", count.to_string().as_bytes()])?;
        let page = Page::of(&reply)?;
        self.0 = Some(page.next.unwrap_or(ENDS).into());
        Ok(Some(page.names.into_iter().map(Vec::from).collect()))
    }
}

impl<'a> Page<'a> {
    pub fn of(reply: &'a Reply) -> Result<Self, Stop> {
        let [Reply::Text(cursor), names] = reply.elements() else {
            return Err(Stop::Source("a reply to a scan has an unknown form; check the address".into()));
        };
        Ok(Self { next: (cursor != ENDS).then_some(cursor), names: names.elements().iter().filter_map(Reply::text).collect() })
    }
}

/// The cursor at both ends of a scan.
const ENDS: &[u8] = b"0";
