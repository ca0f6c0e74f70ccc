//! The status writes of a reconcile that has no observation of the members. Each keeps the rest of the previous status.

use druid_api as api;
use druid_common::clock::now;
use druid_operator_core::render::{Identity, SpecErrors};
use druid_operator_core::status::operation::{Failure, Operation, OperationKind, Outcome};
use druid_operator_core::status::progress::Convergence;

use crate::etcds::Context;
use crate::etcds::apis::Apis;
use crate::etcds::report::outcome::{failures, run_id};
use crate::etcds::state::{StateError, StateStore};
use crate::object_key::ObjectKey;
use crate::request::ApiError;

/// Reports an invalid spec in the status. Running members are not affected.
pub(crate) async fn report_invalid(
    context: &Context,
    etcd: &api::Etcd,
    problems: &SpecErrors,
) -> Result<(), ApiError> {
    write_failures(context, etcd, failures(&problems.0).collect()).await
}

/// Writes a failure into the status of an Etcd. The reconcile has already logged it, and is retried in any case.
pub(crate) async fn report_failure(context: &Context, key: &ObjectKey, failure: Failure) {
    let written = async {
        match context.apis.etcd(key).await?.and_then(|it| it.0.ok()) {
            Some(etcd) => write_failures(context, &etcd, vec![failure]).await,
            None => Ok(()),
        }
    };
    if let Err(error) = written.await {
        let (namespace, name) = (&key.namespace, &key.name);
        tracing::warn!(%error, namespace, name, "failed to report the error in the status");
    }
}

async fn write_failures(
    context: &Context,
    etcd: &api::Etcd,
    failures: Vec<Failure>,
) -> Result<(), ApiError> {
    let operation = Operation {
        kind: OperationKind::Reconcile,
        outcome: Outcome::Failed(failures),
    };
    let mut status = etcd.status.clone().unwrap_or_default();
    operation.apply(&mut status, run_id(etcd).as_str(), now());
    Convergence::Halted.apply(&operation, &mut status, now());
    if etcd.status.as_ref() != Some(&status) {
        context.apis.write_status(etcd, &status).await?;
    }
    Ok(())
}

/// Reports that objects of a deleted Etcd still exist.
pub(crate) async fn report_deleting(apis: &Apis, etcd: &api::Etcd) -> Result<(), ApiError> {
    let operation = Operation {
        kind: OperationKind::Delete,
        outcome: Outcome::Processing(None),
    };
    let mut status = etcd.status.clone().unwrap_or_default();
    operation.apply(
        &mut status,
        etcd.metadata.uid.as_deref().unwrap_or_default(),
        now(),
    );
    if etcd.status.as_ref() != Some(&status) {
        apis.write_status(etcd, &status).await?;
    }
    Ok(())
}

/// Stores `status.bootstrap`, and updates `etcd` to what was stored. The spec of `etcd` is kept.
pub(crate) async fn write_bootstrap_phase(
    apis: &Apis,
    identity: &Identity,
    etcd: &mut api::Etcd,
    store: &mut StateStore,
    phase: Option<api::BootstrapPhase>,
) -> Result<(), StateError> {
    let mut status = etcd.status.clone().unwrap_or_default();
    status.bootstrap = phase.map(|phase| Box::new(api::BootstrapStatus::new(phase)));

    let written = store.write(apis, identity, etcd, &status).await?;
    etcd.metadata = written.metadata;
    etcd.status = written.status;
    store.fill(etcd);
    Ok(())
}
