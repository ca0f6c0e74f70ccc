//! A single etcd member that is backed up to a [`Fixture`] or restored from it.

use druid_backup_core::snapshotter::Answer;
use druid_etcd::data_dir::DataDir;
use druid_etcd::{Client, Keys, Kv, RangeOptions};
use druid_etcd_format::data_dir::{Identity, InitialCluster};
use test_support::etcd::{Cluster, Release};
use tokio::task::JoinHandle;

use super::etcd::{D, TIMEOUT, always, client};
use super::*;
use crate::snapshots::{self, Leadership, SnapshotterHandle};
use crate::tests::options;

pub(super) const WRITER: &str = "default/main";

pub(super) struct Member {
    pub(super) cluster: Cluster,
    pub(super) etcd: Client,
}

impl Member {
    /// Starts etcd after `restore` has filled its data directory.
    pub(super) fn start(
        fixture: &Fixture,
        release: Release,
        restore: impl FnOnce(&Identity, &DataDir),
    ) -> Self {
        let mut cluster = Cluster::prepare(&[release], "http", &[]);
        let node = &cluster.nodes[0];
        let initial = InitialCluster::parse(&cluster.initial(), cluster.token()).unwrap();
        let identity = initial.member(&node.name.as_str().into(), &node.peer_url);
        restore(&identity.unwrap(), &DataDir::new(&node.data).unwrap());
        cluster.spawn_all();
        cluster.await_health();
        let etcd = fixture
            .runtime
            .block_on(async { client(&cluster.nodes[0]) });
        Self { cluster, etcd }
    }

    /// Returns the revision and all keys.
    pub(super) async fn state(&self) -> (i64, Vec<Kv>) {
        let all = self
            .etcd
            .range(Keys::Prefix(b""), RangeOptions::default(), D);
        (self.etcd.revision(D).await.unwrap(), all.await.unwrap().kvs)
    }

    /// Starts a snapshotter, and waits until it has a full snapshot.
    pub(super) async fn back_up(&self, fixture: &Fixture) -> Snapshotter {
        self.back_up_to(fixture, fixture.location()).await
    }

    pub(super) async fn back_up_to(&self, fixture: &Fixture, location: Location) -> Snapshotter {
        let Location { store, prefix, .. } = location;
        let options = snapshots::SnapshotterOptions {
            prefix,
            writer: Some(WRITER.to_owned()),
            ..options(fixture.root.path())
        };
        let (handle, task) = snapshots::start(options, always(&self.etcd), store);
        handle.set_leadership(Leadership::Leader).await;
        let mut state = handle.state();
        let based = state.wait_for(|it| it.base.is_some());
        tokio::time::timeout(TIMEOUT, based).await.unwrap().unwrap();
        Snapshotter { handle, task }
    }
}

pub(super) struct Snapshotter {
    handle: SnapshotterHandle,
    task: JoinHandle<()>,
}

impl Snapshotter {
    pub(super) async fn delta(&self) {
        let answer = self.handle.delta(TIMEOUT).await;
        assert!(!matches!(answer, Answer::Refused(_)), "{answer:?}");
    }

    pub(super) async fn full(&self) {
        let answer = self.handle.full(false, TIMEOUT).await;
        assert!(matches!(answer, Answer::Taken(_)), "{answer:?}");
    }

    pub(super) async fn stop(self) {
        self.delta().await;
        self.handle.stop(TIMEOUT).await;
        tokio::time::timeout(TIMEOUT, self.task)
            .await
            .unwrap()
            .unwrap();
    }
}
