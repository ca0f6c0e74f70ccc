//! Stores the decision of [`druid_operator_core::etcds::bootstrap`].

use druid_api::{BootstrapPhase, Etcd};
use druid_common::clock::now;
use druid_operator_core::etcds::bootstrap::{next_phase, undecided_spec};
use druid_operator_core::render::SpecErrors;

use super::origin::record_clone;
use crate::etcds::apis::Apis;
use crate::etcds::observe::bootstrap::evidence;
use crate::etcds::state::{StateError, StateStore};
use crate::etcds::writer::without_observation::write_bootstrap_phase;
use crate::object_key::ObjectKey;

/// Brings `status.bootstrap` up to date, before the effective spec is derived from it. Returns why the restore is
/// refused, if it is.
pub(crate) async fn advance_bootstrap(
    apis: &Apis,
    etcd: &mut Etcd,
    store: &mut StateStore,
    is_approved: bool,
) -> Result<Option<SpecErrors>, StateError> {
    let Some(spec) = undecided_spec(etcd, is_approved) else {
        return Ok(None);
    };

    let evidence = evidence(apis, &ObjectKey::of(&etcd.metadata), &spec).await?;
    let phase = match next_phase(etcd, &evidence, now()) {
        Ok(phase) => phase,
        Err(problems) => return Ok(Some(problems)),
    };

    if phase != etcd.bootstrap_phase() {
        if phase == Some(BootstrapPhase::Starting) {
            record_clone(apis, etcd).await?;
        }
        write_bootstrap_phase(apis, &spec.identity, etcd, store, phase).await?;
    }
    Ok(None)
}
