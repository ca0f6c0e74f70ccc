//! Keeps each cluster on a [timeline](super::timeline) of its own. [`locate`] selects the timeline to write, and
//! [`audit`] detects a second writer.

pub mod audit;
pub mod locate;
pub mod spot_check;
#[cfg(test)]
mod tests;
