//! Scheduled restore tests: decides when the operator creates a `verifyBackup` task, and turns the results of all such
//! tasks into the condition `BackupVerified` and metrics.
//!
//! [`History`] is part of the operator's stored state, so the results outlive their tasks.

mod history;
mod report;
mod run;
#[cfg(test)]
mod tests;
mod timetable;

pub use history::{Due, History};
pub use report::Report;
pub use run::Run;
pub use timetable::{NEVER, Timetable, schedule_of};
