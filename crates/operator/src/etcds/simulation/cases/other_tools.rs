//! Other tools in the Kubernetes cluster change the Etcd's objects.

use druid_operator_core::etcds::{BASE, NEXT};

use super::case;
use crate::etcds::simulation::Action;

#[test]
fn an_upgrade_and_a_rollback_finish_although_admission_appends_digests() {
    case(true, async |it| {
        it.cluster().server.appends_digests = true;
        for (is_enabled, version) in [(true, NEXT), (false, BASE)] {
            it.perform(Action::Upgrade(0, is_enabled));
            it.wait(30).await;

            assert_eq!(it.versions("a"), [version; 3]);
            assert_eq!(it.operation("a")["state"], "Succeeded");
        }
    });
}
