//! Prometheus metrics of Etcds, as of each Etcd's last reconcile.
//!
//! The labels `etcd_namespace` and `etcd` identify the Etcd, because a scrape sets `namespace` to the operator's
//! namespace. The series of an Etcd are removed when it is deleted.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use druid_api::EtcdStatus;
use druid_api::conditions::{Kind, find};
use druid_upgrade::etcd::quorum::quorum;
use druid_util::exposition::{Exposition, escaped};
use jiff::{SignedDuration, Timestamp};

use crate::assessment::MemberState;
use crate::upgrade_summary::StatusPhase;

/// The metric values of one Etcd.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EtcdSeries {
    /// The desired number of members; 0 while hibernated.
    members: u16,
    ready: u16,
    /// Conditions and their status.
    conditions: Vec<(Kind, String)>,
    /// `status.upgrade.phase`, if there ever was an upgrade.
    phase: Option<String>,
    compared_at: Option<Timestamp>,
    /// When the member last started without its data.
    data_lost_at: Option<Timestamp>,
    verification: Option<Box<RestoreTestSeries>>,
}

/// The metric values of the restore tests of one Etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreTestSeries {
    pub verified_at: Option<Timestamp>,
    pub failed_at: Option<Timestamp>,
    pub failures: u64,
    /// The duration of the last test.
    pub milliseconds: Option<i64>,
    /// The second scheduled time after the last success.
    pub overdue_at: Option<Timestamp>,
}

/// Certificate expiry times, by Secret name and key.
pub type Expiries = BTreeMap<(String, String), Timestamp>;

/// The metrics of the Etcd controller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EtcdMetrics {
    reconciles: u64,
    failed: u64,
    /// By namespace and name.
    etcds: BTreeMap<(String, String), EtcdSeries>,
    certificates: BTreeMap<(String, String), Expiries>,
}

impl EtcdSeries {
    /// Derives the values from a status. `members` is 0 for a hibernated Etcd, whose conditions are stale and omitted.
    pub fn new(status: &EtcdStatus, members: u16) -> Self {
        let runs = members > 0;
        let all = status.members.iter().flatten().filter(|_| runs);
        let ready = all
            .filter(|it| it.status == MemberState::Ready.as_str())
            .count();
        let conditions = Kind::ALL.into_iter().filter(|_| runs).filter_map(|kind| {
            let found = find(status, kind)?;
            Some((kind, found.status.clone()))
        });
        Self {
            members,
            ready: u16::try_from(ready).unwrap_or(u16::MAX),
            conditions: conditions.collect(),
            phase: status.upgrade.as_ref().and_then(|it| it.phase.clone()),
            compared_at: None,
            // The message changes with each loss.
            data_lost_at: find(status, Kind::DataLost).and_then(|it| it.last_update_time.at()),
            verification: None,
        }
    }

    /// Adds the time of the last conclusive hash comparison.
    #[must_use]
    pub fn with_comparison(self, compared_at: Option<Timestamp>) -> Self {
        Self {
            compared_at,
            ..self
        }
    }

    /// Adds the results of restore tests.
    #[must_use]
    pub fn with_verification(self, series: Option<RestoreTestSeries>) -> Self {
        Self {
            verification: series.map(Box::new),
            ..self
        }
    }

    /// Returns the number of members required for quorum; 0 while hibernated.
    fn quorum(&self) -> u16 {
        match self.members {
            0 => 0,
            members => quorum(members),
        }
    }
}

impl EtcdMetrics {
    /// Counts a reconcile.
    pub fn reconciled(&mut self, failed: bool) {
        self.reconciles += 1;
        self.failed += u64::from(failed);
    }

    /// Updates the series of an Etcd. If `certificates` is `None`, the previous expiry times are kept.
    pub fn set_etcd(
        &mut self,
        namespace: &str,
        name: &str,
        reported: EtcdSeries,
        certificates: Option<Expiries>,
    ) {
        let key = || (namespace.to_owned(), name.to_owned());
        self.etcds.insert(key(), reported);
        if let Some(certificates) = certificates {
            self.certificates.insert(key(), certificates);
        }
    }

    /// Removes the series of a deleted Etcd.
    pub fn forget(&mut self, namespace: &str, name: &str) {
        let key = (namespace.to_owned(), name.to_owned());
        self.etcds.remove(&key);
        self.certificates.remove(&key);
    }

    /// Writes a gauge with one series for each Etcd that has a value.
    fn write_gauge<N: Display>(
        &self,
        metrics: &mut Exposition<'_>,
        name: &str,
        help: &str,
        number: impl Fn(&EtcdSeries) -> Option<N>,
    ) -> fmt::Result {
        for (of, etcd) in &self.etcds {
            if let Some(number) = number(etcd) {
                metrics.gauge(name, help, labels(of), number)?;
            }
        }
        Ok(())
    }

    fn restore_tests(&self, metrics: &mut Exposition<'_>) -> fmt::Result {
        let of = |it: &EtcdSeries| it.verification.as_deref().copied();
        let name = "druid_backup_verification_success_timestamp_seconds";
        let help = "Time of an Etcd's last successful restore test, in Unix seconds.";
        self.write_gauge(metrics, name, help, |it| {
            Some(of(it)?.verified_at?.as_second())
        })?;
        let name = "druid_backup_verification_failure_timestamp_seconds";
        let help =
            "Time of the last restore test that found an Etcd's backup bad, in Unix seconds.";
        self.write_gauge(metrics, name, help, |it| {
            Some(of(it)?.failed_at?.as_second())
        })?;
        let name = "druid_backup_verification_overdue_timestamp_seconds";
        let help =
            "Second scheduled time after an Etcd's last successful restore test, in Unix seconds.";
        self.write_gauge(metrics, name, help, |it| {
            Some(of(it)?.overdue_at?.as_second())
        })?;
        let name = "druid_backup_verification_duration_seconds";
        let help = "Duration of an Etcd's last restore test, in seconds.";
        self.write_gauge(metrics, name, help, |it| {
            Some(SignedDuration::from_millis(of(it)?.milliseconds?).as_secs_f64())
        })?;
        let name = "druid_backup_verification_failures_total";
        for (etcd, series) in self
            .etcds
            .iter()
            .filter_map(|(etcd, it)| Some((etcd, of(it)?)))
        {
            let help = "Number of restore tests that found an Etcd's backup bad.";
            metrics.counter(name, help, labels(etcd), series.failures)?;
        }
        Ok(())
    }

    fn expiries(&self, metrics: &mut Exposition<'_>) -> fmt::Result {
        let name = "druid_certificate_expiry_timestamp_seconds";
        for (of, certificates) in &self.certificates {
            for ((secret, key), expires) in certificates {
                let help = "Expiry time of a certificate in an Etcd's Secret, in Unix seconds.";
                let labels = format!(
                    "{},secret=\"{}\",key=\"{}\"",
                    labels(of),
                    escaped(secret),
                    escaped(key)
                );
                metrics.gauge(name, help, labels, expires.as_second())?;
            }
        }
        Ok(())
    }
}

/// Formats the metrics in the Prometheus text format.
impl Display for EtcdMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let metrics = &mut Exposition::new(f);
        for (name, alias, help, count) in [
            (
                "druid_etcd_reconciles_total",
                "druid_etcd_looks_total",
                "Number of Etcd reconciles.",
                self.reconciles,
            ),
            (
                "druid_etcd_reconcile_failures_total",
                "druid_etcd_looks_failed_total",
                "Number of failed Etcd reconciles.",
                self.failed,
            ),
        ] {
            metrics.counter(name, help, "", count)?;
            let help = format!("Deprecated alias of {name}.");
            metrics.counter(alias, &help, "", count)?;
        }
        let help = "Desired number of members of an Etcd; 0 while hibernated.";
        self.write_gauge(metrics, "druid_etcd_members", help, |it| Some(it.members))?;
        let help = "Number of ready members of an Etcd.";
        self.write_gauge(metrics, "druid_etcd_members_ready", help, |it| {
            Some(it.ready)
        })?;
        let help = "Number of ready members required for quorum; 0 while hibernated.";
        self.write_gauge(metrics, "druid_etcd_members_quorum", help, |it| {
            Some(it.quorum())
        })?;
        let name = "druid_etcd_condition";
        for (of, etcd) in &self.etcds {
            let help = "1 for the current status of each Etcd condition; absent while hibernated.";
            for (kind, status) in &etcd.conditions {
                let labels = format!(
                    "{},type=\"{}\",status=\"{}\"",
                    labels(of),
                    kind.word(),
                    escaped(status)
                );
                metrics.gauge(name, help, labels, 1)?;
            }
        }
        let name = "druid_upgrade_phase";
        for (of, etcd) in &self.etcds {
            let help = "1 for the current phase of an Etcd's latest upgrade.";
            if let Some(phase) = &etcd.phase {
                let labels = format!("{},phase=\"{}\"", labels(of), escaped(phase));
                metrics.gauge(name, help, labels, 1)?;
            }
        }
        let help = "1 if an Etcd's upgrade has halted and needs manual intervention, otherwise 0.";
        self.write_gauge(metrics, "druid_upgrade_halted", help, |it| {
            let phase = it.phase.as_deref()?;
            let halted = StatusPhase::read(phase).is_some_and(StatusPhase::is_halted);
            Some(u8::from(halted))
        })?;
        let name = "druid_etcd_hash_comparison_timestamp_seconds";
        let help = "Time of an Etcd's last conclusive scheduled hash comparison, in Unix seconds.";
        self.write_gauge(metrics, name, help, |it| Some(it.compared_at?.as_second()))?;
        let name = "druid_etcd_data_loss_timestamp_seconds";
        let help =
            "Time at which an Etcd was last reported to have lost its data, in Unix seconds.";
        self.write_gauge(metrics, name, help, |it| Some(it.data_lost_at?.as_second()))?;
        self.restore_tests(metrics)?;
        self.expiries(metrics)
    }
}

fn labels((namespace, name): &(String, String)) -> String {
    let (namespace, name) = (escaped(namespace), escaped(name));
    format!("etcd_namespace=\"{namespace}\",etcd=\"{name}\"")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn status() -> EtcdStatus {
        let member = |name: &str, status: &str| {
            json!({
                "name": name, "status": status, "reason": "r", "lastTransitionTime": "",
            })
        };
        let condition = |kind: &str, status: &str| {
            json!({
                "type": kind, "status": status, "reason": "r", "message": "m",
                "lastTransitionTime": "2026-11-24T10:20:00Z",
                "lastUpdateTime": "2026-11-24T10:20:00Z",
            })
        };
        serde_json::from_value(json!({
            "members": [
                member("a-0", "Ready"), member("a-1", "NotReady"), member("a-2", "Unknown"),
            ],
            "conditions": [
                condition("Ready", "True"), condition("BackupReady", "Unknown"),
                condition("OfSomebodyElse", "True"),
            ],
            "upgrade": { "phase": "Blocked" },
        }))
        .unwrap()
    }

    fn series(metrics: &EtcdMetrics) -> Vec<String> {
        let text = metrics.to_string();
        let all = text.lines().filter(|line| !line.starts_with('#'));
        all.map(str::to_owned).collect()
    }

    #[test]
    fn metrics_reflect_the_status_and_aliases_match_their_counters() {
        let mut metrics = EtcdMetrics::default();
        metrics.reconciled(false);
        metrics.reconciled(true);
        let expires = Timestamp::from_second(1_800_000_000).unwrap();
        let certificates = [(("tls".to_owned(), "tls.crt".to_owned()), expires)];
        let certificates = Some(certificates.into());
        metrics.set_etcd("n", "a", EtcdSeries::new(&status(), 3), certificates);
        let of = "etcd_namespace=\"n\",etcd=\"a\"";
        let expected = [
            "druid_etcd_reconciles_total 2".to_owned(),
            "druid_etcd_looks_total 2".to_owned(),
            "druid_etcd_reconcile_failures_total 1".to_owned(),
            "druid_etcd_looks_failed_total 1".to_owned(),
            format!("druid_etcd_members{{{of}}} 3"),
            format!("druid_etcd_members_ready{{{of}}} 1"),
            format!("druid_etcd_members_quorum{{{of}}} 2"),
            format!("druid_etcd_condition{{{of},type=\"BackupReady\",status=\"Unknown\"}} 1"),
            format!("druid_etcd_condition{{{of},type=\"Ready\",status=\"True\"}} 1"),
            format!("druid_upgrade_phase{{{of},phase=\"Blocked\"}} 1"),
            format!("druid_upgrade_halted{{{of}}} 1"),
            format!(
                "druid_certificate_expiry_timestamp_seconds{{{of},secret=\"tls\",key=\"tls.crt\"}} \
                 1800000000"
            ),
        ];
        assert_eq!(series(&metrics), expected);

        // Expiry times are kept if the certificates were not read.
        metrics.set_etcd("n", "a", EtcdSeries::new(&status(), 3), None);
        assert_eq!(series(&metrics), expected);
        metrics.forget("n", "a");
        assert_eq!(series(&metrics), expected[..4]);
    }

    #[test]
    fn a_hibernated_etcd_has_no_quorum_and_no_conditions() {
        let mut metrics = EtcdMetrics::default();
        metrics.set_etcd("n", "a", EtcdSeries::new(&status(), 0), None);
        let of = "etcd_namespace=\"n\",etcd=\"a\"";
        let reported = series(&metrics);
        for name in [
            "druid_etcd_members",
            "druid_etcd_members_ready",
            "druid_etcd_members_quorum",
        ] {
            assert!(
                reported.contains(&format!("{name}{{{of}}} 0")),
                "{reported:?}"
            );
        }
        let condition = reported.iter().find(|it| it.contains("condition"));
        assert_eq!(condition, None);
    }

    #[test]
    fn each_metric_has_one_block_for_all_etcds() {
        let mut metrics = EtcdMetrics::default();
        for name in ["a", "b"] {
            metrics.set_etcd("n", name, EtcdSeries::new(&status(), 1), None);
        }
        let text = metrics.to_string();
        let mut names: Vec<_> = text.lines().filter(|it| it.starts_with("# TYPE")).collect();
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!((names.len(), count), (10, 10), "{text}");
    }
}
