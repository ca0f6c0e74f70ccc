//! A real kube-apiserver that stores its data in an Etcd, and a record of what its clients see.
//!
//! The API server is a local process that connects through the client Service, without a proxy. Its clients are a
//! writer, several watches, and a kube-controller-manager that holds a leader election Lease.

mod member_logs;
mod report;
mod watches;
mod writes;

use std::fs::File;
use std::io::{self, Seek as _, SeekFrom};
use std::path::Path;
use std::time::{Duration, Instant};

use http::Request;
use kube::Client;
use serde_json::Value;
use tempfile::TempDir;
use testbed::cluster::{ClientWeight, ControlPlane};
use tokio::runtime::Runtime;

use self::member_logs::MemberLogs;
pub use self::report::Report;
use self::watches::Watch;
use self::writes::Writes;
use super::etcd::{self, Address, Tls};
use super::eventually;
use super::namespace::Namespace;

/// A resource in the namespace `default`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Resource {
    group_path: &'static str,
    plural: &'static str,
}

impl Resource {
    const fn new(group_path: &'static str, plural: &'static str) -> Self {
        Self { group_path, plural }
    }

    fn path(self) -> String {
        format!("/{}/namespaces/default/{}", self.group_path, self.plural)
    }

    fn etcd_prefix(self) -> String {
        format!("/registry/{}/default/", self.plural)
    }
}

const CONFIG_MAPS: Resource = Resource::new("api/v1", "configmaps");
const LEASES: Resource = Resource::new("apis/coordination.k8s.io/v1", "leases");

/// The API server has one etcd connection per resource, so several resources spread the writes over the members.
const WRITTEN: [Resource; 5] = [
    CONFIG_MAPS,
    LEASES,
    Resource::new("api/v1", "secrets"),
    Resource::new("api/v1", "serviceaccounts"),
    Resource::new("apis/rbac.authorization.k8s.io/v1", "roles"),
];

/// Two busy resources and three quiet ones. A quiet watch ends if it has to resume at a compacted revision.
const WATCHED: [Resource; 5] = [
    CONFIG_MAPS,
    LEASES,
    Resource::new("api/v1", "persistentvolumeclaims"),
    Resource::new("api/v1", "pods"),
    Resource::new("apis/apps/v1", "deployments"),
];

const ELECTION_LEASE: &str =
    "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager";

/// How long a period continues after its operation. gRPC reconnects after a backoff of about a second.
const SETTLING_TIME: Duration = Duration::from_secs(2);

pub struct ApiServer<'a> {
    ns: &'a Namespace,
    etcd: &'a str,
    tls: Option<Tls>,
    client: Client,
    writes: Writes,
    watches: Vec<Watch>,
    member_logs: MemberLogs,
    /// The API server's log, positioned at the start of the current period.
    log: File,
    // The clients are dropped before the server, and the server before its directory.
    runtime: Runtime,
    control_plane: ControlPlane,
    _directory: TempDir,
    _weight: ClientWeight,
}

impl<'a> ApiServer<'a> {
    /// Starts the API server and its clients. With TLS, the members' certificate must contain the Service's IP address.
    pub fn start(
        ns: &'a Namespace,
        etcd: &'a str,
        tls: Option<Tls>,
        writes_per_second: u32,
    ) -> Self {
        let weight = ClientWeight::acquire().unwrap();
        let directory = tempfile::tempdir().unwrap();
        let (scheme, flags) = match &tls {
            Some(tls) => ("https", write_credentials(directory.path(), tls)),
            None => ("http", Vec::new()),
        };
        let url = format!("{scheme}://{}:2379", ns.client(etcd));
        let mut control_plane =
            ControlPlane::start_with_etcd(directory.path(), url, &flags).unwrap();

        let runtime = Runtime::new().unwrap();
        let client = runtime.block_on(async {
            let mut config = control_plane.layout().client_config().await.unwrap();
            config.default_retry = false;
            Client::try_from(config).unwrap()
        });
        elect_controller_manager(&mut control_plane, &runtime, &client);

        // The watches are open before the first write, so they have to deliver every object.
        let watches = WATCHED.map(|resource| Watch::start(&runtime, &client, resource));
        let writes = Writes::start(&runtime, &client, writes_per_second);
        let member_logs = MemberLogs::follow(&runtime, ns, etcd);
        let mut log = File::open(control_plane.layout().log("kube-apiserver")).unwrap();
        log.seek(SeekFrom::End(0)).unwrap();

        Self {
            ns,
            etcd,
            tls,
            client,
            writes,
            watches: watches.into(),
            member_logs,
            log,
            runtime,
            control_plane,
            _directory: directory,
            _weight: weight,
        }
    }

    /// Runs and times `operation`. The report covers the period since the previous report, so a late failure is not
    /// overlooked.
    pub fn measure(&mut self, operation: impl FnOnce()) -> Report {
        let started = Instant::now();
        operation();
        let duration = started.elapsed();
        std::thread::sleep(SETTLING_TIME);

        let writes = self.writes.end_period(&self.runtime);
        let leadership = self.member_logs.end_period();
        let mut report = Report::new(duration, writes, &leadership);
        report.ended_watches = self.watches.iter().flat_map(Watch::take_ends).collect();

        let log = io::read_to_string(&self.log).unwrap();
        report.refused_connections = log.lines().filter(|line| is_refusal(line)).count();

        // kube-controller-manager exits when it cannot renew its Lease for 10 seconds.
        if !self.control_plane.are_controllers_running() {
            report.lost_leader_elections = 1;
            elect_controller_manager(&mut self.control_plane, &self.runtime, &self.client);
        }
        report
    }

    /// Stops writing. Asserts that every member has every acknowledged write, and that each watch that never ended
    /// has delivered every object once.
    pub fn finish(mut self) {
        self.writes.stop(&self.runtime);

        for pod in self.ns.pods(self.etcd).keys() {
            for resource in WRITTEN {
                self.assert_no_lost_write(pod, resource);
            }
        }
        for watch in &self.watches {
            watch.assert_complete(&self.runtime, &self.client, &self.writes);
        }
    }

    /// Reads from etcd, because the API server's cache could still have an object that etcd has lost.
    fn assert_no_lost_write(&self, pod: &str, resource: Resource) {
        let member = Address {
            ip: self.ns.operator.cluster.pod(self.ns.name, pod),
            tls: self.tls.clone(),
        };
        let prefix = resource.etcd_prefix();
        let stored = eventually(&format!("{pod} returns {prefix}"), || {
            etcd::mod_revisions(&member, &prefix).ok()
        });

        let acknowledged = self.writes.acknowledged(resource);
        assert!(!acknowledged.is_empty(), "no write to {prefix} succeeded");
        for (name, revision) in acknowledged {
            let key = format!("{prefix}{name}");
            assert_eq!(stored.get(&key), Some(&revision), "{pod} has lost {key}");
        }
    }
}

/// Returns the API server's flags for the files.
fn write_credentials(directory: &Path, tls: &Tls) -> Vec<String> {
    let files = [
        ("etcd-cafile", &tls.ca),
        ("etcd-certfile", &tls.certificate),
        ("etcd-keyfile", &tls.key),
    ];
    let mut flags = Vec::new();
    for (flag, pem) in files {
        let path = directory.join(flag);
        std::fs::write(&path, pem).unwrap();
        flags.push(format!("--{flag}={}", path.display()));
    }
    flags
}

/// Starts kube-controller-manager, and waits until it holds the Lease.
fn elect_controller_manager(control_plane: &mut ControlPlane, runtime: &Runtime, client: &Client) {
    let lease_holder = || {
        let mut lease = runtime.block_on(get(client, ELECTION_LEASE)).ok()?;
        Some(lease["spec"]["holderIdentity"].take())
    };
    let previous = lease_holder();

    // This controller is idle without nodes.
    let flags = ["--leader-elect=true", "--controllers=ttl"];
    control_plane.start_controllers_with(&flags).unwrap();
    eventually("kube-controller-manager is elected", || {
        lease_holder().filter(|holder| Some(holder) != previous.as_ref())
    });
}

async fn get(client: &Client, path: &str) -> kube::Result<Value> {
    let request = Request::get(path).body(Vec::new());
    client
        .request(request.map_err(kube::Error::HttpError)?)
        .await
}

/// gRPC logs one such line per attempt. Requests that fail for the same reason are logged without `createTransport`.
fn is_refusal(log_line: &str) -> bool {
    log_line.contains("createTransport") && log_line.contains("connection refused")
}
