//! Requests each route of a sidecar whose member runs on the restored data.

use std::io;
use std::path::Path;
use std::time::Duration;

use druid_etcd::{Client, MemberStatus};
use druid_util::routes::{Listener, ROUTES, SidecarRoute};
use testbed::cluster::ports;

use super::report::Measurements;
use crate::bench::etcd::Etcd;
use crate::bench::measure::{Cost, wait_until};
use crate::bench::{Result, get};

const CONCURRENT_REQUESTS: usize = 100;

/// These take a parameter, or belong to a start or a restore task. `/backup/restorable` does the same reads.
const OMITTED: [SidecarRoute; 4] = [
    SidecarRoute::StartInitialization,
    SidecarRoute::PrepareRestore,
    SidecarRoute::RestorablePoint,
    SidecarRoute::VerifySnapshot,
];

pub(super) fn measure(druid: &Path, home: &Path) -> Result<Measurements> {
    let [_, (_, program)] = xtask::etcd::workspace_binaries()?;
    let data = home.join("data");
    let etcd = Etcd::start(&program, &data)?;
    let [port] = ports::free()?;
    let sidecar = etcd.start_sidecar(druid, &data, home, port)?;

    wait_until("the sidecar is idle", Duration::from_mins(5), || {
        let cpu_before = sidecar.cpu_seconds();
        std::thread::sleep(Duration::from_secs(1));
        let is_idle = sidecar.cpu_seconds() - cpu_before < 0.05;
        Ok(is_idle && request(port, SidecarRoute::BackupHealth.path()).is_ok())
    })?;

    let latest = SidecarRoute::LatestSnapshots.path();
    let concurrently = || {
        std::thread::scope(|scope| {
            let requests = (0..CONCURRENT_REQUESTS).map(|_| scope.spawn(|| request(port, latest)));
            let requests: Vec<_> = requests.collect();
            requests.into_iter().try_for_each(|request| {
                request
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            })
        })
    };
    let name = format!("{latest}, {CONCURRENT_REQUESTS} at once");
    let mut measurements = vec![(name, Cost::during(&sidecar, concurrently)?)];

    for path in paths(&status(&etcd)?) {
        let cost = Cost::during(&sidecar, || request(port, &path))?;
        let name = path.split("?member").next().unwrap_or_default();
        measurements.push((name.to_owned(), cost));
    }
    Ok(measurements)
}

fn status(etcd: &Etcd) -> Result<MemberStatus> {
    tokio::runtime::Runtime::new()?.block_on(async {
        let client = Client::new(etcd.url.parse()?, None)?;
        Ok(client.status(Duration::from_secs(10)).await?)
    })
}

fn paths(MemberStatus { id, revision, .. }: &MemberStatus) -> Vec<String> {
    let latest = SidecarRoute::LatestSnapshots;
    let mut paths = vec![
        format!("{latest}?catalog=summary"),
        format!("{latest}?catalog=all"),
    ];

    let routes = ROUTES.iter().filter(|it| it.listener == Listener::Sidecar);
    let mut routes: Vec<_> = routes
        .filter_map(|route| SidecarRoute::from_path(route.path))
        .filter(|route| !OMITTED.contains(route))
        .collect();
    // A full snapshot shortens the chain that the other routes read.
    routes.sort_by_key(|route| *route == SidecarRoute::FullSnapshot);

    paths.extend(routes.into_iter().map(|route| {
        if matches!(route, SidecarRoute::Hash | SidecarRoute::MemberHistory) {
            format!("{route}?member={id}&revision={revision}")
        } else {
            route.to_string()
        }
    }));
    paths
}

fn request(port: u16, path: &str) -> io::Result<()> {
    let response = get(port, path.trim_start_matches('/'))?;
    if response.starts_with(b"HTTP/1.1 200") {
        return Ok(());
    }
    let response = String::from_utf8_lossy(&response);
    Err(io::Error::other(format!("{path}: {response:.500}")))
}
