//! Beyond the feature gate: to 3.6 and back, while somebody writes all the time.

use serde_json::json;

use super::image::change_images;
use crate::common_cluster::Cluster;
use crate::common_manual::example;
use crate::common_operator::Operator;
use crate::common_operator::etcd::Address;
use crate::common_operator::namespace::Namespace;
use crate::common_operator::writer::Writer;
use crate::operator_node::docs::Shell;

const LATER: [&str; 2] = ["3.5.34", "3.6.15"];

#[test]
fn a_cluster_goes_to_3_6_and_back_and_no_write_is_lost() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    operator.cluster.load_images(&LATER);
    let later =
        LATER.map(|it| json!({ "name": format!("etcd-wrapper-{it}"), "ref": Cluster::image(it) }));
    operator.install_with(false, |all| change_images(all, |all| all.extend(later)));
    let ns = Namespace::new(operator, "series");
    let mut spec = ns.spec("main");
    spec["upgrade"]["version"] = json!("3.5");
    ns.ready("main", &spec);
    let writer = Writer::start(Address::plain(ns.client("main")));
    let shell = Shell::new(&ns);
    for (series, attempt, release) in [("3.6", 1, LATER[1]), ("3.5", 2, LATER[0])] {
        shell.run(
            &example("later-series.md", "kubectl patch", &[("3.6", series)]),
            0,
        );
        ns.await_phase("main", attempt, release, "Succeeded");
        assert_eq!(ns.versions("main", None), [release.to_owned()].into());
        let tasks: Vec<_> = ns.tasks().into_keys().collect();
        assert_eq!(tasks, ["main-upgrade-1-try-1"]);
        writer.await_more();
        writer.check_gap(&format!("to {release}"));
    }
    // A repair that nothing needs changes nothing.
    shell.run(&example("later-series.md", "kubectl annotate", &[]), 0);
    let watch = example("later-series.md", "upgrade status", &[]);
    shell.run(
        &format!("(timeout 5 {watch} || true) | grep {}", LATER[0]),
        0,
    );
    writer.finish();
    ns.operator.install(false);
}
