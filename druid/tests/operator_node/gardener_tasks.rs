//! Restore tests, a member replacement and a restore under Gardener's conditions, on one node of their own.

use std::sync::Arc;

use test_support::operator::namespace::Namespace;

use super::gardener::shoot;
use super::replacement::replace_a_diverged_member_on_its_volume;
use super::restore::restore_a_single_member_through_the_relay;
use super::verification::heal_an_altered_delta_through_the_relay;

#[test]
#[ignore = "slow: the API server enforces Gardener's role and CRDs, and the node drops the operator's packets"]
fn restore_tests_replacements_and_restores_work_under_gardeners_role_crds_and_network() {
    let Some(shoot) = shoot() else {
        return;
    };
    // The steps need Etcds with different sizes and sidecar ports.
    let namespace = |name| Namespace::new(Arc::clone(&shoot.operator), name);

    heal_an_altered_delta_through_the_relay(&namespace("shoot-verify"));
    replace_a_diverged_member_on_its_volume(&namespace("shoot-replace"));
    restore_a_single_member_through_the_relay(&namespace("shoot-restore"));
}
