//! The order in which a fleet is upgraded: waves, windows, and stop rules.
//!
//! A rollout has no object of its own. The [`Schedule`] follows from the [`Policy`], the clock and the status of the
//! Etcds, so a restarted operator and `kubectl druid upgrade plan` compute the same result. A wave opens only on
//! evidence from every earlier wave, which [`record_history`] keeps in the status of each Etcd.

mod entry;
mod history;
mod hold;
#[cfg(test)]
mod model;
mod policy;
mod schedule;
#[cfg(test)]
mod tests;
mod turn;
mod window;

pub use entry::{Entry, State, Target};
pub use history::{UnfinishedChange, is_image_missing, record_history};
pub use hold::Hold;
pub use policy::{AtATime, Policy, Wave};
pub use schedule::Schedule;
pub use turn::{Permit, Turn};
pub use window::Window;
