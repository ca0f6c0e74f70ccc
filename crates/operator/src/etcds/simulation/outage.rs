//! The assertion about outages. The node tests include this file too, so it uses no item of this crate.

use druid_kubectl::logic::backups::NoCatalog;
use druid_kubectl::logic::doctor::{DoctorInputs, OverallHealth, diagnose};
use druid_operator_core::status::Lookup;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

/// Any outage is reported after this time, including that of a cluster which has never had quorum.
pub(crate) const REPORTED_WITHIN: SignedDuration = SignedDuration::from_secs(150);

/// Returns the inputs of a `doctor` that can read only the Etcd, and has found no task.
pub(crate) fn doctor_inputs(etcd: &Value) -> DoctorInputs {
    DoctorInputs {
        etcd: etcd.clone().into(),
        pods: Lookup::Unknown(String::new()),
        pvcs: Lookup::Missing,
        leases: Lookup::Unknown(String::new()),
        certificates: Vec::new(),
        missing_name: Lookup::Missing,
        tasks: Lookup::Missing,
        events: Lookup::Missing,
        live: None,
        unasked: [].into(),
        api_server_errors: [].into(),
        access: Lookup::Missing,
        election_leases: Lookup::Missing,
        has_several_nodes: Lookup::Found(false),
        state_error: None,
        unreadable_tasks: [].into(),
        catalog: Err(NoCatalog::Unsupported),
        secrets: Vec::new(),
        forbidden: Vec::new(),
    }
}

/// Checks that the condition `Ready`, which the quorum alert reads, and `doctor` report that clients cannot write.
pub(crate) fn require_reported(etcd: &Value, now: Timestamp) -> Result<(), String> {
    let report = diagnose(&doctor_inputs(etcd), now);
    let has_finding = report.findings.iter().any(|it| it.code == "QuorumLost");
    if has_finding && report.verdict == OverallHealth::Action {
        return Ok(());
    }

    let conditions = &etcd["status"]["conditions"];
    Err(format!("the outage is not reported: {conditions}"))
}
