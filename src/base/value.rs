//! Defines the parts of a value that commands and handlers share: its type, its expiry, and the structure of a large value.
//!
//! Lives here: these three, which programs import from `call`. Not here: the bytes of a value (`command`), the built-in types (`types`).

use std::any::Any;

/// The type of a value. The memcached protocols store a [`Kind::STRING`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Kind(pub u8);

impl Kind {
    /// Plain bytes.
    pub const STRING: Self = Self(0);
    /// Fields with values.
    pub const HASH: Self = Self(1);
    /// A sequence of elements.
    pub const LIST: Self = Self(2);
    /// Unique members.
    pub const SET: Self = Self(3);
    /// Members with scores.
    pub const ZSET: Self = Self(4);
    /// Entries in order of their ids, and the consumer groups that read them.
    pub const STREAM: Self = Self(5);
    /// A hash whose fields may have deadlines. Clients know it as a hash.
    pub(crate) const EXPIRING_HASH: Self = Self(6);
    /// The first kind for the types of programs that embed this library.
    pub const FOREIGN: Self = Self(128);
}

/// The time at which a key expires, in milliseconds since 1970; `None` for never.
pub type Deadline = Option<u64>;

/// A value that is too long to copy at every write. Its type keeps it in a data structure of its own.
pub trait Large: Any + Send {
    /// Returns the bytes of memory that the value takes, including unused capacity. Must be O(1): it is called after every write.
    fn footprint_bytes(&self) -> usize;
    /// Returns the length of the packed form. O(1).
    fn packed_bytes(&self) -> usize;
    /// Passes the packed form to `put`, piece by piece and in order. Another node, a file or a small value would hold these bytes.
    fn pack(&self, put: &mut dyn FnMut(&[u8]));
    /// Frees a bounded part of a value that is no longer needed, so that freeing a long value delays no request. It is called
    /// repeatedly, and returns false when the rest may simply be dropped. After the first call, the value must only be shed or
    /// dropped.
    fn shed(&mut self) -> bool {
        false
    }
    /// Whether the type implements the methods below. Other nodes then receive the value's changes, so its length does not
    /// matter. [`Type::begin`](crate::call::Type::begin) creates the value that receives the parts.
    fn goes_in_parts(&self) -> bool {
        false
    }
    /// Applies the changes that a command on another node made to an equal value, and reported with
    /// [`New::Changed`](crate::call::New::Changed). The bytes may be arbitrary. Returns false if they are not valid changes, or
    /// leave the value empty; the value is then unusable.
    ///
    /// With `is_part`, the value is incomplete: it has only the earlier parts from `show_part`, and the changes between them.
    fn change(&mut self, _changes: &[u8], _is_part: bool) -> bool {
        false
    }
    /// Writes about `bytes` bytes of changes that add the elements after `cursor` to another value, and advances the cursor. An
    /// empty cursor is the beginning. Returns false if these were the last elements. Changes between two parts are sent separately.
    fn show_part(&self, _cursor: &mut Vec<u8>, _bytes: usize, _part: &mut Vec<u8>) -> bool {
        false
    }
    /// Adjusts a cursor of `show_part` for these changes of the value, so that it still marks the same position.
    fn follow(&self, _cursor: &mut Vec<u8>, _changes: &[u8]) {}
    /// Returns the value as `Any`, so that its type can downcast it.
    fn as_any(&self) -> &dyn Any;
    /// Returns the value as mutable `Any`, so that its type can downcast and change it.
    fn as_any_mut(&mut self) -> &mut dyn Any;
}
