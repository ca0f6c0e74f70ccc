//! `kubectl druid takeover`: the changes and blockers for each Etcd when druid replaces etcd-druid.

use druid_operator_core::etcds::current_revision::is_on_delete;
use druid_operator_core::etcds::pruning::Pruning;
use druid_operator_core::render::Spec;
use druid_operator_core::status::Lookup;
use druid_upgrade::problem::Diagnostic;
use druid_util::lines::Lines;
use k8s_openapi::api::apps::v1::StatefulSet;
use serde::Serialize;

use super::doctor::{Certificate, Finding};
use super::etcd_object::EtcdObject;
use super::move_cluster::busy;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Takeover {
    namespace: String,
    name: String,
    changes: Vec<&'static str>,
    pub warnings: Vec<String>,
    #[serde(rename = "against")]
    pub blockers: Vec<String>,
}

impl Takeover {
    /// A member that restarts with a certificate that druid cannot use does not start.
    pub fn check_certificates(&mut self, certificates: &[Certificate]) {
        for certificate in certificates {
            let secret = certificate.secret.clone();
            if let Some(why) = certificate.unusable.clone() {
                let finding = Finding::CertificateUnusable { secret, why };
                self.blockers.push(finding.to_string());
            } else if let Lookup::Unknown(why) = &certificate.expires {
                let key = &certificate.key;
                self.warnings
                    .push(format!("{key} in Secret {secret} was not checked: {why}"));
            }
        }
    }

    /// Checks one Etcd. `sets` holds the StatefulSets of all Etcds.
    pub fn of(found: &EtcdObject, sets: &[StatefulSet]) -> Self {
        let (namespace, name) = found.key();
        let is_its = |it: &&StatefulSet| {
            (it.metadata.namespace.as_ref(), it.metadata.name.as_ref())
                == (Some(&namespace), Some(&name))
        };
        let set = sets.iter().find(is_its);
        let mut it = Self {
            namespace,
            name,
            changes: Vec::new(),
            warnings: Vec::new(),
            blockers: Vec::new(),
        };
        match &found.etcd {
            Err(why) => it.blockers.push(format!("the Etcd cannot be read: {why}")),
            Ok(etcd) if etcd.metadata.deletion_timestamp.is_some() => return it,
            Ok(etcd) => {
                it.blockers
                    .extend(Spec::problems(etcd).iter().map(Diagnostic::with_remedy));
                if etcd.is_spec_observed() {
                    it.warnings.extend(busy(etcd));
                } else if etcd.status.as_ref().is_some_and(Pruning::has_reported_loss) {
                    it.warnings.push("the CRD has pruned fields of the manifest; see the condition AllFieldsStored".to_owned());
                } else {
                    it.blockers.push("the latest spec change is not reconciled and would restart the members: let etcd-druid \
                     reconcile it first".to_owned());
                }
            }
        }
        if let Some(set) = set.filter(|it| !is_on_delete(it)) {
            it.changes = CHANGES.to_vec();
            if set
                .status
                .as_ref()
                .is_some_and(|it| it.replicas > it.updated_replicas.unwrap_or_default())
            {
                it.blockers
                    .push("a rolling update is in progress: wait for it to finish".to_owned());
            }
        }
        it
    }
}

const CHANGES: [&str; 3] = [
    "the StatefulSet's update strategy becomes OnDelete: the operator controls restarts, and restarts no member now",
    "the PodDisruptionBudget selects only member pods, and the Role grants access only to the Etcd's own Leases",
    "pods get druid's pod template and the images of its image vector at their next restart",
];

pub fn text(all: &[Takeover]) -> Lines {
    let mut text = Lines::default();
    let changing = all.iter().filter(|it| !it.changes.is_empty()).count();
    text.add(format_args!(
        "Etcds: {}. Not yet taken over: {changing}.",
        all.len()
    ));
    if changing > 0 {
        text.add("Each Etcd keeps its pods, and its etcd version unless druid's configuration sets UpgradeEtcdVersion.");
        for change in CHANGES {
            text.add(format_args!("  changes: {change}"));
        }
    }
    for Takeover {
        namespace,
        name,
        warnings,
        blockers,
        ..
    } in all
    {
        for why in blockers {
            text.add(format_args!("{namespace}/{name}: blocker: {why}"));
        }
        for why in warnings {
            text.add(format_args!("{namespace}/{name}: warning: {why}"));
        }
    }
    text
}
