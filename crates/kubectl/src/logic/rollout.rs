//! `kubectl druid upgrade plan`: forecasts the order, refusals and duration of a fleet rollout.

mod page;
mod plan;
#[cfg(test)]
mod tests;
mod text;

pub use plan::{Plan, PlanInputs};
