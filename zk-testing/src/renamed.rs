//! Deprecated names from the first release. Programs that use them still compile, and the compiler
//! suggests the new name.
//!
//! Enums are re-exported, because `use Alias::Variant` does not compile with a type alias. The
//! compiler does not warn about deprecated re-exports.
#![expect(missing_docs, reason = "the new names have the documentation")]

#[deprecated(note = "renamed to `TestContext`")]
pub type Ground = crate::conformance::TestContext;

#[deprecated(note = "renamed to `FaultyIo`")]
pub type Bent<I> = crate::conformance::FaultyIo<I>;

#[deprecated(note = "renamed to `IoFault`")]
pub use crate::conformance::IoFault as Bend;
