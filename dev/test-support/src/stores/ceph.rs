//! A Ceph cluster from Debian's packages: one monitor, one OSD in memory, and the RADOS Gateway.
//!
//! The gateway serves the same bucket through S3 and Swift. Only Keystone is a mock, which returns a token of the gateway.

use std::fs;
use std::net::SocketAddrV4;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};

use serde_json::json;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use super::process::Process;
use super::scripted::{Scripted, error};
use super::{BUCKET, S3_KEY, S3_SECRET, free_address, http, s3_variables, tools, write_fields};

/// Each package has a program of the same name.
const PACKAGES: [&str; 3] = ["ceph-mon", "ceph-osd", "radosgw"];

const CLUSTER_ID: &str = "0b1c9c1e-6a55-4f0c-9d0e-3c6f1d7a2b48";

/// Enough for two snapshots of 1 GiB. The OSD allocates only what it stores.
const OSD_BYTES: u64 = 8 << 30;

/// A cluster with an account and an empty bucket.
pub struct Ceph {
    gateway: Process,
    _osd: Process,
    _monitor: Process,
    keystone: Keystone,
    token: String,
    dir: TempDir,
}

impl Ceph {
    /// Starts the daemons, if this machine can run them.
    pub fn start() -> Option<Self> {
        let is_installed = |package| tools::has(&format!("{package} --version"), package);
        let can_run = PACKAGES.into_iter().all(is_installed);
        can_run.then(Self::start_installed)
    }

    fn start_installed() -> Self {
        let dir = TempDir::new().unwrap();
        let [monitor_address, osd_address, gateway_address] = [(); 3].map(|()| free_address());
        let settings = settings(dir.path(), monitor_address, gateway_address);
        fs::write(dir.path().join("ceph.conf"), settings).unwrap();

        let monitor = start_monitor(dir.path(), monitor_address);
        let osd = start_osd(dir.path(), osd_address);
        let gateway = start_gateway(dir.path(), gateway_address);

        let login = [("X-Auth-User", "tester:swift"), ("X-Auth-Key", S3_SECRET)];
        let granted = http::ask(
            "GET",
            &format!("http://{gateway_address}/auth/1.0"),
            &login,
            "",
        );
        let token = granted.header("X-Auth-Token").unwrap().to_owned();

        let ceph = Self {
            gateway,
            _osd: osd,
            _monitor: monitor,
            keystone: Keystone::start(token.clone()),
            token,
            dir,
        };
        ceph.ask_container("PUT");
        ceph
    }

    pub fn address(&self) -> SocketAddrV4 {
        self.gateway.address()
    }

    /// Returns the environment of an S3 client that reaches the gateway at `address`.
    pub fn s3_variables(&self, address: &str, secret: &str) -> Vec<(String, String)> {
        s3_variables(self.dir.path(), &format!("http://{address}"), secret)
    }

    /// Returns the environment of a Swift client, and makes the catalog point to `address`.
    pub fn swift_variables(&self, address: &str) -> Vec<(String, String)> {
        *self.keystone.endpoint.lock().unwrap() = format!("http://{address}/swift/v1");

        let fields = [
            ("authURL", self.keystone.server.url.as_str()),
            ("applicationCredentialID", S3_KEY),
            ("applicationCredentialSecret", S3_SECRET),
        ];
        let directory = write_fields(self.dir.path(), "swift-credentials", &fields);
        vec![("OPENSTACK_APPLICATION_CREDENTIALS".to_owned(), directory)]
    }

    /// Lists all objects in the bucket, including segments.
    pub fn objects(&self) -> Vec<String> {
        let listing = self.ask_container("GET");
        // A chunked response also has lines with lengths.
        let names = listing.lines().filter(|line| line.contains('/'));
        names.map(str::to_owned).collect()
    }

    fn ask_container(&self, method: &str) -> String {
        let url = format!("http://{}/swift/v1/{BUCKET}", self.address());
        http::ask(method, &url, &[("X-Auth-Token", &self.token)], "").body
    }
}

/// Accepts any login.
struct Keystone {
    server: Scripted,
    /// The Swift URL in the catalog.
    endpoint: Arc<Mutex<String>>,
    _runtime: Runtime,
}

impl Keystone {
    fn start(token: String) -> Self {
        let (runtime, endpoint) = (Runtime::new().unwrap(), Arc::<Mutex<String>>::default());
        let offered = Arc::clone(&endpoint);
        let server = runtime.block_on(Scripted::start(move |head, _| {
            if !head.contains("/auth/tokens") {
                return error("404 Not Found", "NotFound");
            }
            let endpoints = json!([{"interface": "public", "url": *offered.lock().unwrap()}]);
            let catalog = json!([{"type": "object-store", "endpoints": endpoints}]);
            let body = json!({"token": {"catalog": catalog}}).to_string();
            ("201 Created", format!("x-subject-token: {token}\r\n"), body)
        }));

        Self {
            server,
            endpoint,
            _runtime: runtime,
        }
    }
}

/// Every daemon listens only on loopback, and writes only to `dir`.
fn settings(dir: &Path, monitor: SocketAddrV4, gateway: SocketAddrV4) -> String {
    let dir = dir.display();
    format!(
        "[global]
fsid = {CLUSTER_ID}
mon_host = [v2:{monitor}]
auth_cluster_required = none
auth_service_required = none
auth_client_required = none
ms_mon_client_mode = crc
run_dir = {dir}
crash_dir = {dir}
log_file = {dir}/$name.log
mon_cluster_log_file = {dir}/cluster.log
mon_data = {dir}/mon
mon_data_avail_crit = 1
osd_data = {dir}/osd
osd_objectstore = memstore
memstore_device_bytes = {OSD_BYTES}
osd_pool_default_size = 1
osd_pool_default_pg_num = 4
osd_crush_chooseleaf_type = 0
rgw_data = {dir}
rgw_frontends = beast endpoint={gateway}
[osd]
public_addr = 127.0.0.1
cluster_addr = 127.0.0.1
"
    )
}

/// Returns a Ceph command with this cluster's configuration.
fn command(dir: &Path, line: &str) -> Command {
    let mut words = line.split(' ');
    let mut command = Command::new(words.next().unwrap());
    command.arg("--conf").arg(dir.join("ceph.conf"));
    command.args(words).current_dir(dir);
    command
}

fn run(dir: &Path, line: &str) {
    // Ceph's clients wait forever for a daemon that is down.
    let inner = command(dir, line);
    let mut bounded = Command::new("timeout");
    bounded.arg("3m").arg(inner.get_program());
    bounded.args(inner.get_args()).current_dir(dir);
    tools::run(bounded, "see the logs of Ceph");
}

fn start_monitor(dir: &Path, address: SocketAddrV4) -> Process {
    run(
        dir,
        &format!("monmaptool --create --addv a [v2:{address}] --fsid {CLUSTER_ID} monmap"),
    );
    run(dir, "ceph-mon --mkfs -i a --monmap monmap");

    let mut daemon = command(dir, "ceph-mon -f -i a");
    let mut monitor = Process::spawn(&mut daemon, address, &dir.join("monitor.out"));
    monitor.wait();
    monitor
}

/// The OSD chooses its own ports, so the next command waits for it instead.
fn start_osd(dir: &Path, unused_address: SocketAddrV4) -> Process {
    fs::create_dir(dir.join("osd")).unwrap();
    run(dir, "ceph osd create");
    run(dir, "ceph-osd -i 0 --mkfs");

    let mut daemon = command(dir, "ceph-osd -f -i 0");
    Process::spawn(&mut daemon, unused_address, &dir.join("osd.out"))
}

fn start_gateway(dir: &Path, address: SocketAddrV4) -> Process {
    let user = "--uid tester --display-name tester";
    run(
        dir,
        &format!("radosgw-admin user create {user} --access-key {S3_KEY} --secret {S3_SECRET}"),
    );
    let subuser = "--uid tester --subuser tester:swift --access full --key-type swift";
    run(
        dir,
        &format!("radosgw-admin subuser create {subuser} --secret {S3_SECRET}"),
    );

    let mut daemon = command(dir, "radosgw -f");
    let mut gateway = Process::spawn(&mut daemon, address, &dir.join("gateway.out"));
    gateway.wait();
    gateway
}
