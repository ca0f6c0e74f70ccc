//! `kubectl druid upgrade plan`: who would go when, who is refused and why, and how long it will take.

mod page;
mod plan;
#[cfg(test)]
mod tests;
mod text;

pub use plan::{Plan, PlanInputs};
