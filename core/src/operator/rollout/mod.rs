//! The order in which a fleet is upgraded: waves, windows, and a rule that stops the rest.
//!
//! Nothing is stored for it. Whose turn it is follows from the [`Policy`], the clock and the status of the Etcds, so the
//! operator after a restart and `kubectl druid upgrade plan` come to the same answer.

mod entry;
mod policy;
mod schedule;
#[cfg(test)]
mod tests;
mod turn;
mod window;

pub use entry::{Entry, State, Target};
pub use policy::{AtATime, Policy, Wave};
pub use schedule::{Hold, Schedule};
pub use turn::{Permit, Turn};
pub use window::Window;
