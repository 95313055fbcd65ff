//! The times in which this core could not reach a core of another node, by the clocks of both.
//!
//! ```text
//!                       last response                       first response over a new link
//!   this core's clock        |------------- own ---------------|      versions that this core gave meanwhile
//!   the other's clock        |------------ theirs -------------|      as those two responses tell it
//! ```
//!
//! A version is compared only with readings of the clock that gave it, so the clocks of two nodes may differ by any amount.
//!
//! Lives here: these times. Not here: the verdict (`conflicts`), the state of links (`links`).

use crate::cluster::links::LinkId;
use crate::time::Monotonic;
use crate::version::Version;

/// The absences that a core remembers.
#[derive(Default)]
pub(super) struct Absences {
    /// By link.
    contacts: Vec<Contact>,
    /// The oldest first.
    list: Vec<Absence>,
    lasting_count: usize,
}

/// The clocks of this core and of another one at a response.
#[derive(Clone, Copy, Default)]
pub(super) struct Clocks {
    pub own: Version,
    pub theirs: Version,
}

#[derive(Clone, Copy, Default)]
struct Contact {
    heard: Clocks,
    is_absent: bool,
}

/// A time without a link.
pub(super) struct Absence {
    pub link: LinkId,
    since: Clocks,
    /// `Version::MAX` while it lasts.
    until: Clocks,
    ended_at: Option<Monotonic>,
}

impl Absence {
    /// Whether a version of this core is from this time.
    pub fn spans_own(&self, version: Version) -> bool {
        self.since.own < version && version <= self.until.own
    }

    /// Whether the other core has given some of its versions from `first` to `last` in this time.
    pub fn meets_theirs(&self, first: Version, last: Version) -> bool {
        self.since.theirs < last && first <= self.until.theirs
    }
}

impl Absences {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Whether some core is absent now.
    #[inline]
    pub fn has_lasting(&self) -> bool {
        self.lasting_count > 0
    }

    pub fn is_absent(&self, link: LinkId) -> bool {
        self.contacts.get(link.0 as usize).is_some_and(|contact| contact.is_absent)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Absence> {
        self.list.iter()
    }

    /// A response has come over a link.
    #[inline]
    pub fn hear(&mut self, link: LinkId, clocks: Clocks, at: Monotonic) {
        let contact = self.contact(link);
        contact.heard = clocks;
        if contact.is_absent {
            self.end(link, clocks, at);
        }
    }

    /// A link is lost, or could not be made. This core's versions up to `asleep_until` do not count: it stood still after them.
    pub fn begin(&mut self, link: LinkId, asleep_until: Version) {
        let contact = self.contact(link);
        if std::mem::replace(&mut contact.is_absent, true) {
            return;
        }
        let since = Clocks { own: contact.heard.own.max(asleep_until), ..contact.heard };
        let until = Clocks { own: Version::MAX, theirs: Version::MAX };
        if self.list.len() - self.lasting_count >= ENDED_MAX
            && let Some(oldest) = self.list.iter().position(|absence| absence.ended_at.is_some())
        {
            self.list.remove(oldest);
        }
        self.list.push(Absence { link, since, until, ended_at: None });
        self.lasting_count += 1;
    }

    /// Gives a link the lasting absence of `first`, which stood for all cores of a node while their number was unknown.
    pub fn inherit(&mut self, first: LinkId, link: LinkId) {
        let lasting = self.list.iter().rfind(|absence| absence.link == first && absence.ended_at.is_none());
        if let Some(since) = lasting.map(|absence| absence.since.own) {
            self.begin(link, since);
        }
    }

    /// Forgets the absences that have ended long ago, and those that last on links which this core needs no more.
    pub fn forget(&mut self, at: Monotonic, is_needed: impl Fn(LinkId) -> bool) {
        self.list.retain(|absence| match absence.ended_at {
            Some(ended_at) => at < ended_at + REMEMBERED_MS,
            None if is_needed(absence.link) => true,
            None => {
                self.contacts[absence.link.0 as usize] = Contact::default();
                self.lasting_count -= 1;
                false
            }
        });
    }

    #[cold]
    fn end(&mut self, link: LinkId, clocks: Clocks, at: Monotonic) {
        self.contact(link).is_absent = false;
        if let Some(absence) = self.list.iter_mut().rfind(|absence| absence.link == link) {
            (absence.until, absence.ended_at) = (clocks, Some(at));
            self.lasting_count -= 1;
        }
    }

    #[inline]
    fn contact(&mut self, link: LinkId) -> &mut Contact {
        let index = link.0 as usize;
        if self.contacts.len() <= index {
            self.contacts.resize(index + 1, Contact::default());
        }
        &mut self.contacts[index]
    }
}

/// Absences that have ended and are remembered, and for how long: links may come and go before the other core has told all its writes.
const ENDED_MAX: usize = 128;
pub(super) const REMEMBERED_MS: u64 = 300_000;
