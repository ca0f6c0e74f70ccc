//! A single etcd member with generated data, which can be restarted on corrupt copies of that data.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fs;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use druid_backup_core::point::Target;
use druid_etcd::data_dir::DataDir;
use druid_etcd::{Client, Error};
use druid_etcd_format::bolt;
use druid_etcd_format::data_dir::InitialCluster;
use druid_etcd_format::mvcc::bucket;
use druid_etcd_format::scan::scan;
use druid_upgrade::etcd::member::MemberId;
use druid_upgrade::etcd::version::Minor;
use rand::RngExt as _;
use rand::rngs::SmallRng;
use serde_json::json;
use test_support::etcd::{Cluster, Release, free_ports, http_get};
use test_support::etcd_gateway as gateway;

use super::fault::{Fault, Structure};
use crate::restore::data_dir::{self, RestoreDirError, RestoreOptions};
use crate::restore::progress::Unobserved;
use crate::restore::tests::{Fixture, with_digest};

pub(super) const START_TIMEOUT: Duration = Duration::from_mins(1);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
const DATABASE: &str = "member/snap/db";
/// The member of the alarm. It is not in the cluster, but the alarm still blocks writes.
const ALARMED: MemberId = MemberId(0xabcd);

pub(super) struct Member {
    cluster: Cluster,
    /// The intact files, by their path in the data directory. A WAL segment ends after its last record.
    files: BTreeMap<PathBuf, Vec<u8>>,
}

impl Member {
    /// Fills every bucket. Some members have a raft snapshot, and some were restored with a revision bump.
    pub(super) fn generate(release: Release, random: &mut SmallRng) -> Self {
        let flags = [
            "--heartbeat-interval=10".to_owned(),
            "--election-timeout=50".to_owned(),
            "--unsafe-no-fsync".to_owned(),
            format!(
                "--snapshot-count={}",
                if random.random() { 100 } else { 100_000 }
            ),
        ];
        let mut member = Self {
            cluster: Cluster::start_with(&[release], "http", &flags),
            files: BTreeMap::new(),
        };

        if random.random_ratio(1, 3) {
            write_keys(member.url(), random);
            member.stop_and_save();
            let store = member.store_snapshot(member.database());
            member.restore(&store, NonZeroU64::new(1_000_000)).unwrap();
            assert!(member.starts(START_TIMEOUT));
        }

        member
            .cluster
            .await_cluster_version(&member.version().to_string());
        write_keys(member.url(), random);
        write_other_buckets(member.url(), random);
        member.stop_and_save();
        member
    }

    pub(super) fn version(&self) -> Minor {
        match self.cluster.nodes[0].release {
            Release::V3_4_34 => Minor::new(3, 4),
            Release::V3_5_27 | Release::V3_5_34 => Minor::new(3, 5),
            Release::V3_6_15 => Minor::new(3, 6),
            Release::V3_7_2 => Minor::new(3, 7),
        }
    }

    /// Returns the intact database.
    pub(super) fn database(&self) -> &[u8] {
        &self.files[Path::new(DATABASE)]
    }

    fn url(&self) -> &str {
        &self.cluster.nodes[0].client_url
    }

    fn data(&self) -> &Path {
        &self.cluster.nodes[0].data
    }

    fn stop_and_save(&mut self) {
        self.cluster.nodes[0].stop();

        self.files.clear();
        for directory in ["member/snap", "member/wal"] {
            for entry in fs::read_dir(self.data().join(directory)).unwrap() {
                let path = Path::new(directory).join(entry.unwrap().file_name());
                let mut bytes = fs::read(self.data().join(&path)).unwrap();
                match path.extension().and_then(|it| it.to_str()) {
                    Some("tmp") => continue,
                    Some("wal") => bytes.truncate(end_of_records(&bytes)),
                    Some(_) | None => {}
                }
                self.files.insert(path, bytes);
            }
        }
    }

    fn remove_data(&mut self) {
        self.cluster.nodes[0].kill();
        if self.data().exists() {
            fs::remove_dir_all(self.data()).unwrap();
        }
    }

    /// Replaces the data directory with a corrupt copy, and returns its path.
    pub(super) fn install(&mut self, fault: &Fault) -> &Path {
        self.remove_data();

        for (path, intact) in &self.files {
            let is_wal = path.starts_with("member/wal");
            let bytes = if path == Path::new(DATABASE) {
                fault.applied_to(intact)
            } else if is_wal && fault.structure == Structure::WalTail {
                [intact.as_slice(), &fault.bytes, &[0; 4096]].concat()
            } else {
                intact.clone()
            };

            let path = self.data().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        }
        self.data()
    }

    /// Returns a store with a snapshot of `database`, named after the revision of the intact data.
    pub(super) fn store_snapshot(&self, database: &[u8]) -> Fixture {
        let revision = scan(self.database()).unwrap().database.revision;
        let length = usize::try_from(bolt::length(self.database()).unwrap()).unwrap();

        let store = Fixture::new();
        store.put(
            &format!("Full-00000000-{:08}-100", revision.get()),
            &with_digest(&database[..length]),
        );
        store
    }

    #[expect(clippy::unwrap_in_result, reason = "only the restore may fail")]
    pub(super) fn restore(
        &mut self,
        store: &Fixture,
        bump: Option<NonZeroU64>,
    ) -> Result<(), Box<RestoreDirError>> {
        self.remove_data();

        let node = &self.cluster.nodes[0];
        let members = InitialCluster::parse(&self.cluster.initial(), self.cluster.token()).unwrap();
        let identity = members
            .member(&node.name.as_str().into(), &node.peer_url)
            .unwrap();
        let options = RestoreOptions {
            bump: bump.map(druid_backup_core::replay::Bump::By),
            ..RestoreOptions::default()
        };
        let dir = DataDir::new(&node.data).unwrap();

        store.source(&store.listing(), Target::Latest, |source| {
            let now = druid_common::clock::now();
            data_dir::restore(&source, &identity, options, &dir, now, &Unobserved)
                .map(drop)
                .map_err(Box::new)
        })
    }

    /// Starts etcd on the data directory. etcd serves HTTP only after it has committed an entry of its own.
    pub(super) fn starts(&mut self, timeout: Duration) -> bool {
        self.cluster.spawn_all();

        let deadline = Instant::now() + timeout;
        while Instant::now() < deadline && !self.cluster.nodes[0].has_exited() {
            if http_get(self.url(), "/version").is_some_and(|body| body.contains("etcdserver")) {
                return true;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        false
    }

    /// Returns whether the running member accepts writes, survives a defragmentation, and still has exactly its rows afterwards.
    pub(super) fn keeps_its_data(&mut self) -> bool {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        if runtime.block_on(write_and_defragment(self.url())).is_err() {
            return false;
        }
        self.cluster.nodes[0].stop();

        let Ok(current) = lasting_rows(&fs::read(self.data().join(DATABASE)).unwrap()) else {
            return false;
        };
        let intact = lasting_rows(self.database()).unwrap();
        current.len() == intact.len() + LATER_WRITES
            && intact
                .iter()
                .all(|(key, value)| current.get(key) == Some(value))
    }
}

const LATER_WRITES: usize = 20;

async fn write_and_defragment(url: &str) -> Result<(), Error> {
    let etcd = Client::new(url.parse().unwrap(), None)?;
    etcd.alarm_disarm(ALARMED, CALL_TIMEOUT).await?;

    for _ in 0..LATER_WRITES {
        etcd.put(b"later", &[1; 3000], None, CALL_TIMEOUT).await?;
    }
    etcd.defragment(CALL_TIMEOUT).await
}

type RowsByBucket = BTreeMap<(Vec<u8>, Vec<u8>), Vec<u8>>;

/// Returns the rows that neither a restart nor [`write_and_defragment`] changes.
fn lasting_rows(
    database: &[u8],
) -> Result<RowsByBucket, bolt::WalkError<bolt::PastEnd, Infallible>> {
    let mut rows = RowsByBucket::new();
    bolt::walk(database, |row| {
        let is_raft_position =
            row.bucket == bucket::META && matches!(row.key, b"consistent_index" | b"term");
        if !is_raft_position && row.bucket != bucket::ALARM {
            rows.insert((row.bucket.to_vec(), row.key.to_vec()), row.value.to_vec());
        }
        Ok(())
    })?;
    Ok(rows)
}

/// A frame starts with its length. The highest byte has the padding.
fn end_of_records(segment: &[u8]) -> usize {
    let mut end = 0;
    while let Some(word) = segment[end..]
        .first_chunk()
        .map(|bytes| u64::from_le_bytes(*bytes))
        && word != 0
    {
        end += 8 + usize::try_from((word & (u64::MAX >> 8)) + (word >> 56 & 7)).unwrap();
    }
    end
}

/// Writes values that fill pages and overflow them, with leases, transactions, deletions, and perhaps a compaction.
fn write_keys(url: &str, random: &mut SmallRng) {
    let leases: Vec<i64> = (0..[1, 3, 150][random.random_range(0..3)])
        .map(|_| random.random())
        .collect();
    for id in &leases {
        gateway::call(
            url,
            "/v3/lease/grant",
            &json!({"ID": id.to_string(), "TTL": 7200}),
        );
    }

    let max_value_bytes = [100, 1000, 6000][random.random_range(0..3)];
    let mut revisions = Vec::new();
    for _ in 0..random.random_range(60..200) {
        let changes: Vec<_> = (0..random.random_range(1..4))
            .map(|position| {
                let key = STANDARD.encode(format!("/{position}/{}", random.random_range(0..40)));
                if position > 0 && random.random_ratio(1, 3) {
                    return json!({"requestDeleteRange": {"key": key}});
                }

                let mut value = vec![0; random.random_range(0..max_value_bytes)];
                random.fill(value.as_mut_slice());
                let lease = if random.random() { leases[0] } else { 0 };
                json!({"requestPut": {"key": key, "value": STANDARD.encode(value), "lease": lease.to_string()}})
            })
            .collect();

        let response = gateway::call(url, "/v3/kv/txn", &json!({"success": changes}));
        revisions.push(
            response["header"]["revision"]
                .as_str()
                .unwrap()
                .parse()
                .unwrap(),
        );
    }

    if random.random() {
        gateway::compact(url, revisions[random.random_range(0..revisions.len())]);
    }
}

fn write_other_buckets(url: &str, random: &mut SmallRng) {
    let call = |path: &str, body| gateway::call(url, &format!("/v3/{path}"), &body);

    let users = [2, 40][random.random_range(0..2)];
    for name in (0..users).map(|number| format!("tenant-{number}")) {
        let permission =
            json!({"permType": "READWRITE", "key": STANDARD.encode(&name), "range_end": "fw=="});
        call("auth/role/add", json!({"name": name}));
        call("auth/role/grant", json!({"name": name, "perm": permission}));
        call(
            "auth/user/add",
            json!({"name": name, "options": {"no_password": true}}),
        );
        if random.random() {
            call("auth/user/grant", json!({"user": name, "role": name}));
        }
    }

    let peer_url = format!("http://127.0.0.1:{}", free_ports(1)[0]);
    let added = call(
        "cluster/member/add",
        json!({"peerURLs": [peer_url], "isLearner": true}),
    );
    call(
        "cluster/member/remove",
        json!({"ID": added["member"]["ID"]}),
    );

    // The response of etcd 3.4 has no header.
    let alarm =
        json!({"action": "ACTIVATE", "memberID": ALARMED.0.to_string(), "alarm": "NOSPACE"});
    assert!(gateway::ask("POST", url, "/v3/maintenance/alarm", &alarm)["alarms"].is_array());
}
