//! The flags that select a point in the history of a backup store.

use druid_backup_core::point::Target;
use druid_backup_core::timeline::TimelineSelector;
use druid_common::text::time;
use druid_etcd_format::Revision;
use jiff::Timestamp;

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct TargetArgs {
    /// Use the state at this revision, including its changes. Default: the latest revision.
    #[arg(long, value_name = "N", value_parser = revision, conflicts_with = "to_time")]
    to_revision: Option<Revision>,
    /// Use the state at this time: RFC 3339, or relative such as `15m ago`.
    #[arg(long, value_name = "TIME", value_parser = time)]
    to_time: Option<Timestamp>,
    /// Timeline to read, as `druid inspect` lists it. Default: the current timeline, or the one that was current at the given time.
    #[arg(long, value_name = "ID")]
    pub(crate) timeline: Option<TimelineSelector>,
}

impl TargetArgs {
    pub(crate) fn target(&self) -> Target {
        target(self.to_revision, self.to_time)
    }
}

pub(crate) fn target(revision: Option<Revision>, time: Option<Timestamp>) -> Target {
    revision
        .map(Target::Revision)
        .or(time.map(Target::Time))
        .unwrap_or(Target::Latest)
}

pub(crate) fn revision(text: &str) -> Result<Revision, &'static str> {
    let number = text.trim().parse().ok();
    number
        .and_then(Revision::new)
        .ok_or("expected a revision of 1 or higher")
}
