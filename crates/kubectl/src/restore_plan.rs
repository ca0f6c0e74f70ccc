//! `kubectl druid restore-plan`.

use std::process::ExitCode;

use druid_common::clock;
use druid_etcd::members::Members;

use super::args::RestorePlanArgs;
use super::connect::Cluster;
use super::doctor::ACTION;
use super::error::KubectlError;
use super::output::show;
use crate::logic::restore_plan::{
    Restorability, RestoreCheck, RestorePlanInputs, StoreReport, plan,
};

pub(super) async fn run(
    cluster: &Cluster,
    args: &RestorePlanArgs,
) -> Result<ExitCode, KubectlError> {
    let members = Members::new(&args.endpoints, &args.reach)?;
    let (cluster, name) = cluster.for_etcd(&args.etcd.name);
    let etcd = cluster.restored_etcd(&name).await?;
    let (leases, pods) = tokio::join!(cluster.leases(&name), cluster.pods(&name));
    let sidecar = async {
        match etcd.applied() {
            Ok(applied) => cluster.store_report(&applied.spec, &leases).await,
            Err(why) => (
                StoreReport::Silent(why.to_string()),
                RestoreCheck::default(),
            ),
        }
    };
    let ((sidecar, check), asked) =
        tokio::join!(sidecar, cluster.asked(members, args.reach.timeout, &etcd),);
    let now = clock::now();
    let observed = RestorePlanInputs {
        etcd,
        leases,
        pods,
        sidecar,
        check,
        live: asked.live,
    };
    let plan = plan(&observed, now);
    show(&plan, args.output, || plan.text(now));
    Ok(match plan.verdict {
        Restorability::Restorable => ExitCode::SUCCESS,
        Restorability::Unknown => ExitCode::FAILURE,
        Restorability::Action => ACTION.into(),
    })
}
