//! Automatic maintenance: turns the sidecars' reports into maintenance tasks and conditions.
//!
//! [`History`] decides when the next task is due. It is part of the operator's stored state, so the rate limits survive
//! a restart and the expiry of a task. The task itself checks the members before each step.

mod conditions;
mod data_check;
mod history;
mod reports;
mod scheduled;
mod settings;
#[cfg(test)]
mod tests;

pub use conditions::{Assessment, NO_SPACE_ALARM, diverged_pods};
pub use data_check::DataCheck;
pub use history::{Blocker, History, Plan};
pub use reports::Reports;
pub use scheduled::{is_scheduled_task, scheduled_task};
pub use settings::{InvalidSettings, Settings, valid_annotation};
