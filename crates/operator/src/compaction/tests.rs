//! Tests of the compaction controller against a real API server. The tests set the status of Jobs in place of the Job
//! controller. The node tests run a real Job.

mod jobs;
pub(crate) mod namespace;
mod quiet;
mod snapshots;
