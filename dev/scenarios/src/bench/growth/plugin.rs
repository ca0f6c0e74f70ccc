//! Runs the plugin's commands on a fleet of simulated Etcds.

use std::path::Path;
use std::process::Command;

use serde_json::json;

use super::report::Measurements;
use crate::bench::Result;
use crate::bench::measure::Cost;
use crate::bench::simulated::{Bench, FleetError, FleetSize};

/// Each command with its exit codes. `doctor` examines one Etcd, and cannot query its simulated sidecar.
const COMMANDS: [(&str, &[i32]); 4] = [
    ("list -A", &[0]),
    ("doctor n0/e0", &[1, 3]),
    ("upgrade plan", &[0]),
    ("upgrade status -A", &[0]),
];

pub(super) fn measure(druid: &Path, etcds: usize) -> Result<Measurements> {
    let size = FleetSize { etcds, members: 1 };
    let run = || Bench::run(druid, size, async |bench| run_commands(druid, bench).await);

    // The thread stays in the network namespace of its fleet.
    let finished = std::thread::scope(|scope| scope.spawn(run).join());
    Ok(finished.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?)
}

async fn run_commands(
    druid: &Path,
    bench: &mut Bench,
) -> std::result::Result<Measurements, FleetError> {
    let etcds = bench.etcds.size.etcds;
    // The simulated members start on 3.4, and renew their Leases only then.
    let thresholds = json!({ "unknownThreshold": "24h", "notReadyThreshold": "48h" });
    let config = json!({
        "featureGates": { "UpgradeEtcdVersion": false },
        "controllers": { "etcd": { "etcdMember": thresholds } },
    });
    let _operator = bench.start_operator(druid, config)?;
    bench.etcds.create(0..etcds).await?;
    bench.start_nodes()?;
    bench
        .etcds
        .until(&bench.clusters, (etcds, "ready"), |_, etcd| etcd.all_ready)
        .await?;

    let mut measurements = Measurements::new();
    for (name, exit_codes) in COMMANDS {
        let mut command = Command::new(druid);
        command
            .arg("kubectl")
            .args(name.split(' '))
            .env("KUBECONFIG", bench.control_plane.layout().kubeconfig());
        if name == "upgrade plan" {
            command.arg("--config").arg(bench.operator_config());
        }

        // The simulated members run on this thread.
        let measure =
            move || Cost::with_exit_codes(&mut command, exit_codes).map_err(|it| it.to_string());
        let cost = tokio::task::spawn_blocking(measure).await;
        let cost = cost.map_err(|error| error.to_string()).flatten();
        measurements.push((name.to_owned(), cost.map_err(FleetError::Broken)?));
    }
    Ok(measurements)
}
