//! Deprecated aliases for names of the first release. Programs that use them still compile, with a
//! warning that gives the new name.
#![expect(missing_docs, reason = "the new names have the documentation")]

#[deprecated(note = "renamed to `Rng`")]
pub type Dice = crate::sim::Rng;

#[deprecated(note = "renamed to `Oracle`")]
pub type Truth = crate::sim::Oracle;
