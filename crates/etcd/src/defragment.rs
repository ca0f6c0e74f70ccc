//! Defragments one member, for tasks and for the sidecar's schedule.

use std::time::Duration;

use druid_etcd_format::call::Call;
use thiserror::Error;

use crate::relayed_text::{OPEN_READ, is_open_read};
use crate::transport::{Transport, call};
use crate::{Client, Error, Kind};

const METRICS_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Error)]
pub enum DefragmentError {
    /// etcd 3.4.34 crashes after a defragmentation has run out of space.
    #[error("the new file needs {needed} bytes, but {free} are free; raise spec.storageCapacity")]
    VolumeFull { needed: u64, free: u64 },
    /// The caller must check the health of all members again before it retries.
    #[error("{OPEN_READ}, or the member's metrics did not respond")]
    OpenRead,
    #[error(transparent)]
    Etcd(Error),
}

impl From<Error> for DefragmentError {
    fn from(error: Error) -> Self {
        if matches!(&error.kind, Kind::Refused(why) if is_open_read(why)) {
            Self::OpenRead
        } else {
            Self::Etcd(error)
        }
    }
}

/// `needed` is the size of the live data. `free` is the free space of the member's volume, if its sidecar reports it.
pub async fn defragment(
    member: &impl Transport,
    needed: u64,
    free: Option<u64>,
    deadline: Duration,
) -> Result<(), DefragmentError> {
    if let Some(free) = free.filter(|it| *it < needed) {
        return Err(DefragmentError::VolumeFull { needed, free });
    }
    Ok(call(member, Call::Defragment, deadline).await?)
}

impl Client {
    /// Fails while the member streams a snapshot or computes a hash. A defragmentation would take all of etcd's locks
    /// and then wait for the open transaction, which lasts as long as a snapshot's upload.
    pub async fn require_no_open_read(&self) -> Result<(), Error> {
        let is_reading = self
            .http
            .is_serving(&["Snapshot", "Hash"], METRICS_TIMEOUT)
            .await;
        let may_be_reading = match is_reading {
            Ok(is_reading) => is_reading,
            // The load of a snapshot is a likely cause of a timeout.
            Err(error) if matches!(error.kind, Kind::DeadlineExceeded(_)) => true,
            // Such a member could otherwise never be defragmented.
            Err(error) if error.may_be_from_grpc_only_port() => false,
            Err(error) => return Err(error),
        };

        if may_be_reading {
            return Err(self.error(Call::Defragment.name(), Kind::Refused(OPEN_READ.to_owned())));
        }
        Ok(())
    }

    pub(super) async fn defragment_unless_read(&self, deadline: Duration) -> Result<(), Error> {
        self.require_no_open_read().await?;
        self.defragment(deadline).await
    }
}

#[cfg(test)]
mod tests {
    use test_support::etcd::{Cluster, Release};

    use super::*;

    const D: Duration = Duration::from_secs(30);

    #[tokio::test]
    async fn a_timeout_of_the_metrics_postpones_the_defragmentation() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", silent.local_addr().unwrap());
        let etcd = Client::new(url.parse().unwrap(), None).unwrap();

        let result = defragment(&etcd, 10, None, D).await;
        assert!(
            matches!(result, Err(DefragmentError::OpenRead)),
            "{result:?}"
        );
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "long: builds later etcd versions"]
    async fn a_full_volume_or_an_open_snapshot_postpones_the_defragmentation() {
        for release in [
            Release::V3_4_34,
            Release::V3_5_27,
            Release::V3_6_15,
            Release::V3_7_2,
        ] {
            let cluster = Cluster::start(&[release]);
            let etcd = Client::new(cluster.nodes[0].client_url.parse().unwrap(), None).unwrap();
            let full = defragment(&etcd, 10, Some(9), D).await;
            assert!(
                matches!(full, Err(DefragmentError::VolumeFull { .. })),
                "{full:?}"
            );

            // The snapshot must exceed the buffers of its connection.
            for key in 0..24 {
                etcd.put(&[key], &vec![0; 1 << 20], None, D).await.unwrap();
            }
            let snapshot = etcd.snapshot(D).await.unwrap();
            let open = defragment(&etcd, 10, None, D).await;
            assert!(
                matches!(open, Err(DefragmentError::OpenRead)),
                "{release:?}: {open:?}"
            );
            drop(snapshot);
            let retries = async {
                while let Err(error) = defragment(&etcd, 10, Some(10), D).await {
                    assert!(matches!(error, DefragmentError::OpenRead), "{error}");
                }
            };
            tokio::time::timeout(D, retries).await.unwrap();
        }
    }
}
