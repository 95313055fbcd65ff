//! The users of a node, and the text of their file.
//!
//! ```text
//!   file, ACL SETUSER --> Draft --Table::next--> Table (never changes)  <-- Login, in the session of each connection
//! ```
//!
//! A user keeps its id while it is in the table, and no id is given twice: a login cannot pass to a later user with the same name.
//!
//! Lives here: names, ids and logins. Not here: one user's rules (`user`), who shares the table (`runtime::shared::users`).

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::commands::Catalog;
use super::selector::{SYNTAX, has_spaces};
use super::user::{Hash, User, hash, hex};

/// The user of clients that have not logged in.
pub(crate) const DEFAULT: &str = "default";
/// Longest text of a table, and longest file, in bytes.
pub(crate) const TABLE_BYTES_MAX: usize = 1 << 20;

/// One version of the users.
#[derive(Debug)]
pub(crate) struct Table {
    pub catalog: Arc<Catalog>,
    /// Rises with each version, from 1.
    pub epoch: u32,
    /// There is only the user `default`, and it needs no password and may do everything.
    pub is_trivial: bool,
    /// In the order of their ids.
    accounts: Vec<Account>,
    by_name: HashMap<Box<[u8]>, UserId>,
    /// `None` where several users have the password.
    by_password: HashMap<Hash, Option<UserId>>,
    last_id: UserId,
}

/// A user in a table.
#[derive(Clone, Debug)]
pub(crate) struct Account {
    pub id: UserId,
    pub name: String,
    pub user: Arc<User>,
    pub allows_all: bool,
    /// The epoch in which the user has last lost a command or a key.
    pub narrowed_at: u32,
}

/// The default is nobody.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct UserId(u32);

/// As whom a connection is served.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Login {
    pub user: UserId,
    /// The user of the client's certificate.
    pub certified: UserId,
    /// The table by which the connection was last judged.
    pub epoch: u32,
    /// Wrong passwords since the last right one.
    pub failures: u8,
    /// The connection has changed the table itself, and stays if that has switched its user off.
    pub is_spared: bool,
    /// The client has shown a right password. It is no stranger then, also behind `RESET` or a refused request of HTTP.
    pub is_known: bool,
    /// Seconds for which the connection has been a stranger's.
    pub stranger_s: u8,
    /// The client has connected to `--redis_sentinel_port`.
    pub is_at_sentinel_port: bool,
}

/// Users by name, on their way into a table.
#[derive(Clone, Debug, Default)]
pub(crate) struct Draft(pub BTreeMap<String, Arc<User>>);

impl UserId {
    pub const NOBODY: Self = Self(0);
}

impl Default for Table {
    /// That of a node without passwords.
    fn default() -> Self {
        let (catalog, by_name, by_password, last_id) = Default::default();
        let empty = Self { catalog, epoch: 0, is_trivial: true, accounts: Vec::new(), by_name, by_password, last_id };
        empty.next(Draft::open(), empty.catalog.clone())
    }
}

impl Table {
    /// The version behind this one.
    pub fn next(&self, draft: Draft, catalog: Arc<Catalog>) -> Self {
        let (epoch, mut last_id) = (self.epoch + 1, self.last_id);
        let account = |(name, mut user): (String, Arc<User>)| {
            catalog.forbidden.iter().for_each(|command| Arc::make_mut(&mut user).forbid(command, &catalog));
            let (id, narrowed_at) = match self.named(name.as_bytes()) {
                Some(old) if old.user == user || user.covers(&old.user, &catalog) => (old.id, old.narrowed_at),
                Some(old) => (old.id, epoch),
                None => {
                    last_id.0 += 1;
                    (last_id, 0)
                }
            };
            Account { id, name, allows_all: user.allows_all(), user, narrowed_at }
        };
        let mut accounts: Vec<Account> = draft.0.into_iter().map(account).collect();
        accounts.sort_unstable_by_key(|account| account.id);
        let by_name = accounts.iter().map(|account| (account.name.as_bytes().into(), account.id)).collect();
        let mut by_password = HashMap::new();
        for Account { id, user, .. } in accounts.iter().filter(|account| account.user.is_on) {
            for password in &user.passwords {
                by_password.entry(*password).and_modify(|owner| *owner = None).or_insert(Some(*id));
            }
        }
        let mut table = Self { catalog, epoch, is_trivial: false, accounts, by_name, by_password, last_id };
        table.is_trivial = table.accounts.len() == 1 && table.is_open();
        table
    }

    pub fn draft(&self) -> Draft {
        Draft(self.accounts.iter().map(|account| (account.name.clone(), account.user.clone())).collect())
    }

    #[inline]
    pub fn get(&self, id: UserId) -> Option<&Account> {
        self.accounts.binary_search_by_key(&id, |account| account.id).ok().map(|index| &self.accounts[index])
    }

    pub fn named(&self, name: &[u8]) -> Option<&Account> {
        self.get(*self.by_name.get(name)?)
    }

    /// The user of a client that has shown no password: that of its certificate, else `sentinel` or `default` if that needs none.
    pub fn without_password(&self, login: &Login) -> UserId {
        let certified = self.get(login.certified).filter(|account| account.user.is_on);
        let sentinel = || self.sentinel(login).filter(|account| account.user.needs_no_password);
        certified.or_else(sentinel).or_else(|| self.anonymous()).map_or(UserId::NOBODY, |account| account.id)
    }

    /// The user that stands in for `default` at the sentinel port, because clients send no password to a sentinel, or another one.
    /// Anybody could log in under its name with the same password, so the port grants no right of its own.
    fn sentinel(&self, login: &Login) -> Option<&Account> {
        login.is_at_sentinel_port.then(|| self.named(b"sentinel"))?.filter(|account| account.user.is_on)
    }

    /// As `authenticate`, for this connection. The user `sentinel` comes first: if it accepts any password, trying `default` before
    /// it would let a client guess that password without ever failing.
    pub fn authenticate_for(&self, login: &Login, name: Option<&[u8]>, password: &[u8]) -> Option<&Account> {
        let sentinel = self.sentinel(login).filter(|_| name == Some(DEFAULT.as_bytes()));
        sentinel.filter(|account| account.user.accepts(&hash(password))).or_else(|| self.authenticate(name, password))
    }

    fn anonymous(&self) -> Option<&Account> {
        self.named(DEFAULT.as_bytes()).filter(|account| account.user.is_on && account.user.needs_no_password)
    }

    /// Whether anybody may do everything.
    pub fn is_open(&self) -> bool {
        self.anonymous().is_some_and(|account| account.allows_all)
    }

    /// The user who has this name and password. Without a name, the one user who has this password.
    pub fn authenticate(&self, name: Option<&[u8]>, password: &[u8]) -> Option<&Account> {
        let password = hash(password);
        let account = match name {
            Some(name) => self.named(name),
            None => self.get((*self.by_password.get(&password)?)?),
        };
        account.filter(|account| account.user.accepts(&password))
    }
}

impl Draft {
    /// The users of a node without passwords.
    pub fn open() -> Self {
        Self([(DEFAULT.into(), Arc::new(User::unrestricted()))].into())
    }

    /// The users of a file. `on_password` hears of each password that stands there in plain text, with the number of its line.
    ///
    /// # Errors
    /// A sentence for each wrong line. None repeats a word that may be a password.
    pub fn parse(text: &[u8], catalog: &Catalog, mut on_password: impl FnMut(usize, &[u8])) -> Result<Self, Vec<String>> {
        let (mut draft, mut faults) = (Self::default(), Vec::new());
        let mut last_indent = usize::MAX;
        for (number, indented) in (1..).zip(text.split(|byte| *byte == b'\n')) {
            let line = indented.trim_ascii_start();
            if line.is_empty() || line.starts_with(b"#") {
                continue;
            }
            let indent = indented.len() - line.len();
            let added = match indent > std::mem::replace(&mut last_indent, indent) && !line.starts_with(b"user ") {
                true => Err("it is indented below another line; write each user on one line, from its start".into()),
                false => draft.add_line(line, catalog, |password| on_password(number, password)),
            };
            faults.extend(added.err().map(|why| format!("line {number}: {why}")));
        }
        if faults.is_empty() { Ok(draft) } else { Err(faults) }
    }

    fn add_line(&mut self, line: &[u8], catalog: &Catalog, mut on_password: impl FnMut(&[u8])) -> Result<(), String> {
        let words: Vec<&[u8]> = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).collect();
        let (name, user) = match (&words[..], line.iter().position(|byte| *byte == b':')) {
            ([b"user", ..], _) if hides_rule(line) => return Err("it has a no-break space; type plain spaces".into()),
            ([b"user", name, rules @ ..], _) => {
                let mut user = User::default();
                user.apply_all(rules, catalog).map_err(|wrong| match wrong.why {
                    SYNTAX => "a rule is not understood; a password follows `>` and has no spaces".to_string(),
                    // Any word may be the rest of a password with a space.
                    why => why.to_string(),
                })?;
                rules.iter().filter_map(|rule| rule.strip_prefix(b">")).for_each(on_password);
                (*name, user)
            }
            // This form gives all rights, so it must not take a stray rule or a comment of another syntax.
            (_, Some(colon)) if colon + 1 < line.len() && begins_as_word(line) => {
                let mut user = User::unrestricted();
                user.set_password(&line[colon + 1..]);
                on_password(&line[colon + 1..]);
                (&line[..colon], user)
            }
            _ => return Err(NEITHER_FORM.into()),
        };
        match self.0.insert(Self::name(name)?, Arc::new(user)) {
            Some(_) => Err("an earlier line has the same user".into()),
            None => Ok(()),
        }
    }

    /// A name that a user can have.
    pub fn name(name: &[u8]) -> Result<String, &'static str> {
        match std::str::from_utf8(name) {
            _ if has_spaces(name) => Err(NAME_WITH_SPACES),
            Ok(name) if name.contains(char::is_whitespace) => Err(NAME_WITH_SPACES),
            Ok(name) if (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control) => Ok(name.into()),
            _ => Err("a user's name is 1 to 255 bytes of printable UTF-8"),
        }
    }

    /// The user `default`. If the draft lacks it, it is added with all rights and without a password.
    pub fn default_user(&mut self, is_on: bool) -> &mut User {
        let mut new = User::unrestricted();
        (new.is_on, new.needs_no_password) = (is_on, false);
        Arc::make_mut(self.0.entry(DEFAULT.into()).or_insert(Arc::new(new)))
    }

    /// A file that gives these users.
    pub fn text(&self) -> Vec<u8> {
        self.0.iter().flat_map(|(name, user)| user.line(name).into_iter().chain(*b"\n")).collect()
    }

    /// Tells tables apart.
    pub fn digest(&self) -> String {
        hex(&hash(&self.text()))
    }
}

fn begins_as_word(line: &[u8]) -> bool {
    String::from_utf8_lossy(line).starts_with(|letter: char| letter.is_alphanumeric() || letter == '_')
}

/// Whether a rule follows a no-break space, as in text from a web page: it would count as a part of the word before it.
fn hides_rule(line: &[u8]) -> bool {
    String::from_utf8_lossy(line).split('\u{a0}').skip(1).any(|rest| rest.starts_with(['+', '-', '~', '%', '&', '>', '(']))
}

const NAME_BYTES_MAX: usize = 255;
const NAME_WITH_SPACES: &str = "Usernames can't contain spaces or null characters";
const NEITHER_FORM: &str = "it is neither `NAME:PASSWORD`, whose name begins with a letter, a digit or `_`, nor `user NAME RULE...` on one \
    line, nor a comment behind #";
