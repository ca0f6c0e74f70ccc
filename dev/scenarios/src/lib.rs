//! Checks that span several product crates. They are not in `test-support`, on which the tests of every crate depend.

pub mod goldens;
#[expect(
    clippy::missing_panics_doc,
    clippy::panic,
    clippy::unwrap_used,
    reason = "a panic fails the test"
)]
pub mod rehearsal;
