//! Compares upgrades and rollbacks with plain pod deletions, as the clients of a kube-apiserver see them.
#![expect(
    clippy::print_stdout,
    reason = "the output is the result of the benchmark"
)]

use std::time::Duration;

use super::{change_version, create_etcd};
use crate::operator_node::tls::managed::address;
use test_support::operator::api_server::{ApiServer, Report};
use test_support::operator::namespace::{Namespace, condition};
use test_support::operator::{NEW, OLD, Operator, etcd, eventually};

/// The length of the warm-up, and of the period that shows the machine's latency without a restart.
const QUIET_TIME: Duration = Duration::from_secs(10);

#[test]
#[ignore = "a benchmark, see BENCHMARKS.md"]
fn upgrades_beside_pod_deletions() {
    let rounds = setting("DRUID_RUNS", 5);
    let rate = setting("DRUID_WRITES_PER_SECOND", 100);
    let mebibytes = setting("DRUID_DATA_MIB", 256);

    let operator = Operator::shared().unwrap();
    let _alone = Operator::alone();
    let ns = Namespace::new(operator, "api-server-benchmark");
    let tls = create_etcd(&ns);
    etcd::fill(&address(&ns, tls.clone()), u64::from(mebibytes) << 20);
    ns.await_ready("main");

    let mut server = ApiServer::start(&ns, "main", Some(tls.clone()), rate);
    let wait = || std::thread::sleep(QUIET_TIME);
    println!("Warm-up: {}", server.measure(wait));

    let mut table = Table::default();
    let mut attempt = 0;
    for _ in 0..rounds {
        table.add("No restart", server.measure(wait));

        for (operation, version) in [("Upgrade", NEW), ("Rollback", OLD)] {
            attempt += 1;
            let report = server.measure(|| change_version(&ns, attempt, version));
            table.add(&format!("{operation} to {version}"), report);
            assert_eq!(ns.versions("main", Some(&tls)), [version.to_owned()].into());

            let report = server.measure(|| delete_pods(&ns));
            table.add(&format!("Pod deletions on {version}"), report);
            ns.await_ready("main");
        }
    }

    println!("\nRounds: {rounds}. API writes per second: {rate}. Initial data: {mebibytes} MiB.\n");
    table.print();
    server.finish();
    println!("\nNo acknowledged write was lost.");
}

fn setting(variable: &str, default: u32) -> u32 {
    match std::env::var(variable) {
        Ok(value) => value
            .parse()
            .unwrap_or_else(|error| panic!("{variable}={value}: {error}")),
        Err(_) => default,
    }
}

/// Replaces the pods as the StatefulSet controller would: the highest ordinal first, and the next when it is Ready.
fn delete_pods(ns: &Namespace) {
    for (name, old) in ns.pods("main").iter().rev() {
        ns.kubectl(&["delete", "pod", name, "--wait=false"]);
        eventually(&format!("{name} is replaced and Ready"), || {
            ns.member_pods().into_iter().find(|pod| {
                pod["metadata"]["name"] == *name
                    && pod["metadata"]["uid"] != old.uid
                    && condition(pod, "Ready") == "True"
            })
        });
    }
}

#[derive(Default)]
struct Table {
    columns: Vec<Column>,
}

/// One operation, with a report per round.
struct Column {
    title: String,
    reports: Vec<Report>,
}

impl Table {
    /// Also prints the report, so that an interrupted run has results.
    fn add(&mut self, title: &str, report: Report) {
        if let Some(column) = self.columns.iter_mut().find(|column| column.title == title) {
            println!("Round {}, {title}: {report}", column.reports.len() + 1);
            column.reports.push(report);
        } else {
            println!("Round 1, {title}: {report}");
            self.columns.push(Column {
                title: title.to_owned(),
                reports: vec![report],
            });
        }
    }

    fn print(&self) {
        self.print_row("", |column| column.title.clone());
        println!("|---|{}", "---|".repeat(self.columns.len()));

        self.print_total("Writes", |it| it.writes);
        self.print_total("Failed during a leadership transfer", |it| {
            it.failed_in_transfer.len()
        });
        self.print_total("Failed outside a transfer", |it| {
            it.failed_outside_transfer.len()
        });
        self.print_times("Slowest successful request", |it| it.slowest_success);
        self.print_times("Slowest request", |it| it.slowest_request);
        self.print_total("Refused connections", |it| it.refused_connections);
        self.print_total("Ended watches", |it| it.ended_watches.len());
        self.print_total("Lost leader elections", |it| it.lost_leader_elections);
        self.print_total("etcd leader changes", |it| it.leader_changes);
        self.print_times("Duration", |it| it.duration);

        println!(
            "\nCounts are totals. Times are the median of the rounds, with the maximum in parentheses."
        );
        println!("The duration of an upgrade or a rollback includes the operator's restart.");
    }

    fn print_total(&self, label: &str, count: fn(&Report) -> usize) {
        self.print_row(label, |column| {
            column.reports.iter().map(count).sum::<usize>().to_string()
        });
    }

    fn print_times(&self, label: &str, time: fn(&Report) -> Duration) {
        self.print_row(label, |column| {
            let mut times: Vec<_> = column.reports.iter().map(time).collect();
            times.sort();
            let median = format_time(times[times.len() / 2]);
            let maximum = format_time(times[times.len() - 1]);
            format!("{median} ({maximum})")
        });
    }

    fn print_row(&self, label: &str, cell: impl Fn(&Column) -> String) {
        let cells: Vec<_> = self.columns.iter().map(cell).collect();
        println!("| {label} | {} |", cells.join(" | "));
    }
}

fn format_time(time: Duration) -> String {
    if time < Duration::from_secs(1) {
        format!("{} ms", time.as_millis())
    } else {
        format!("{:.1} s", time.as_secs_f64())
    }
}
