//! Asks etcd for its own downgrade job.

use std::time::Duration;

use druid_core::etcd::call::Call;
use druid_core::etcd::version::Minor;

use crate::etcd::observe::Members;
use crate::etcd::transport::{Transport, call};

/// etcd answers after 7 s at the latest.
const DEADLINE: Duration = Duration::from_secs(8);

/// Starts the job to this series, or ends it. Whether that was done is seen in the next observation: the answer may
/// come late, or say that it timed out although it was done.
pub(crate) async fn set_downgrade_job(members: &Members<impl Transport>, to: Option<Minor>) {
    for (name, client) in members {
        match call(client, Call::SetDowngradeJob(to), DEADLINE).await {
            Ok(()) => return,
            Err(error) => tracing::info!(member = %name, %error, "etcd's downgrade job"),
        }
    }
}
