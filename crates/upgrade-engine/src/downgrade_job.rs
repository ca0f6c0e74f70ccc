//! Starts and cancels etcd's downgrade job.

use std::time::Duration;

use druid_etcd::observe::Members;
use druid_etcd::transport::{Transport, call};
use druid_etcd_format::call::Call;
use druid_upgrade::etcd::version::Minor;

/// etcd's own request timeout is 7 s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

/// Starts the job for this minor version, or cancels it for `None`. Errors are only logged, because etcd can apply a
/// request and still report a timeout. The next observation shows the result.
pub async fn set_downgrade_job(members: &Members<impl Transport>, to: Option<Minor>) {
    for (name, client) in members {
        match call(client, Call::SetDowngradeJob(to), REQUEST_TIMEOUT).await {
            Ok(()) => return,
            Err(error) => tracing::info!(member = %name, %error, "downgrade request failed"),
        }
    }
}
