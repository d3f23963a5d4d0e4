//! Names of the first release. Programs that use them still compile, and the compiler tells the new
//! name.
#![expect(missing_docs, reason = "the new names have the documentation")]

#[deprecated(note = "renamed to `Rng`")]
pub type Dice = crate::sim::Rng;

#[deprecated(note = "renamed to `Oracle`")]
pub type Truth = crate::sim::Oracle;
