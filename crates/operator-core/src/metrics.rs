//! Operator-wide metrics. The leader election and feature gate metrics use the same names as Kubernetes components.

use std::fmt;

use druid_util::exposition::{Exposition, escaped};

use super::gates::{Gate, Gates, Stage};

#[derive(Clone, Copy, Debug)]
pub struct OperatorInfo<'a> {
    pub version: &'a str,
    pub gates: Gates,
    /// The name of the Lease, if leader election is enabled.
    pub lease: Option<&'a str>,
    pub leads: bool,
}

/// Writes the Prometheus text format.
impl fmt::Display for OperatorInfo<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut metrics = Exposition::new(f);
        if let Some(lease) = self.lease {
            let name = "leader_election_master_status";
            let help = "Whether this replica is the leader.";
            let labels = format!("name=\"{}\"", escaped(lease));
            metrics.gauge(name, help, labels, u8::from(self.leads))?;
        }

        for gate in Gate::ALL {
            let name = "kubernetes_feature_enabled";
            let help = "Whether a feature gate is enabled.";
            let stage = match gate.stage() {
                Stage::Alpha => "ALPHA",
                Stage::Ga => "",
            };
            let labels = format!("name=\"{}\",stage=\"{stage}\"", gate.word());
            metrics.gauge(name, help, labels, u8::from(self.gates.is_on(gate)))?;
        }

        let help = "The version of the operator.";
        let labels = format!("version=\"{}\"", escaped(self.version));
        metrics.gauge("etcddruid_build_info", help, labels, 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_reflect_the_operator_state() {
        let set = [("UpgradeEtcdVersion".to_owned(), true)];
        let about = OperatorInfo {
            version: "1.2.3",
            gates: Gates::new(&set.into()).unwrap(),
            lease: Some("the-lease"),
            leads: true,
        };
        let text = about.to_string();
        for line in [
            "leader_election_master_status{name=\"the-lease\"} 1",
            "kubernetes_feature_enabled{name=\"UseEtcdWrapper\",stage=\"\"} 1",
            "kubernetes_feature_enabled{name=\"UpgradeEtcdVersion\",stage=\"ALPHA\"} 1",
            "etcddruid_build_info{version=\"1.2.3\"} 1",
        ] {
            assert!(text.lines().any(|it| it == line), "{line}\n{text}");
        }
        let alone = OperatorInfo {
            lease: None,
            gates: Gates::default(),
            ..about
        };
        let text = alone.to_string();
        assert!(!text.contains("leader_election"), "{text}");
        assert!(text.contains("stage=\"ALPHA\"} 0"), "{text}");
        assert_eq!(text.matches("# TYPE").count(), 2, "{text}");
    }
}
