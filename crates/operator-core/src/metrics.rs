//! Operator-wide metrics. The leader election and feature gate metrics use the same names as Kubernetes components.

use std::fmt;

use druid_util::exposition::{escaped, head};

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
    fn fmt(&self, text: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut last = "";
        let leads = u8::from(self.leads);
        if let Some(lease) = self.lease {
            let name = "leader_election_master_status";
            head(
                text,
                &mut last,
                name,
                "Whether this replica is the leader.",
                "gauge",
            )?;
            writeln!(text, "{name}{{name=\"{}\"}} {leads}", escaped(lease))?;
        }
        for gate in Gate::ALL {
            let name = "kubernetes_feature_enabled";
            head(
                text,
                &mut last,
                name,
                "Whether a feature gate is enabled.",
                "gauge",
            )?;
            let stage = match gate.stage() {
                Stage::Alpha => "ALPHA",
                Stage::Ga => "",
            };
            let on = u8::from(self.gates.is_on(gate));
            let gate = gate.word();
            writeln!(text, "{name}{{name=\"{gate}\",stage=\"{stage}\"}} {on}")?;
        }
        let name = "etcddruid_build_info";
        head(
            text,
            &mut last,
            name,
            "The version of the operator.",
            "gauge",
        )?;
        writeln!(text, "{name}{{version=\"{}\"}} 1", escaped(self.version))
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
