//! Rings of real nodes whose members or pins change.

pub(crate) mod changing;
mod flash;
mod membership;
pub(crate) mod operator;
pub(crate) mod pins;
mod stories;
mod supervised;
