//! Reports errors that end a reconcile before it has a complete status to write.

use druid_api as api;
use druid_common::clock::now;
use druid_operator_core::render::{SpecError, SpecErrors};
use druid_operator_core::status::operation::{
    Code, Component, Failure, Operation, OperationKind, Outcome,
};
use druid_operator_core::status::progress::Convergence;
use druid_upgrade::problem::Diagnostic as _;

use crate::etcds::Context;
use crate::object_key::ObjectKey;
use crate::request::ApiError;
use crate::workqueue::Next;

/// Reports an invalid spec in the status. Running members are not affected.
pub(crate) async fn report_invalid(
    context: &Context,
    etcd: &api::Etcd,
    problems: &SpecErrors,
) -> Result<Next, ApiError> {
    write_failures(context, etcd, failures(&problems.0).collect()).await?;
    Ok(Next::AwaitChange)
}

/// Writes a failure into the status of an Etcd. The reconcile has already logged it, and is retried in any case.
pub(crate) async fn report_failure(context: &Context, key: &ObjectKey, failure: Failure) {
    let written = async {
        match context.apis.etcd(key).await?.and_then(|it| it.0.ok()) {
            Some(etcd) => write_failures(context, &etcd, vec![failure]).await,
            None => Ok(()),
        }
    };
    if let Err(error) = Box::pin(written).await {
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

pub(crate) fn failures<'a>(
    problems: impl IntoIterator<Item = &'a SpecError>,
) -> impl Iterator<Item = Failure> {
    problems.into_iter().map(|problem| Failure {
        code: Code::Sync(Component::StatefulSet),
        message: problem.field().to_owned(),
        cause: problem.with_remedy(),
    })
}

pub(crate) fn run_id(etcd: &api::Etcd) -> String {
    let metadata = &etcd.metadata;
    let uid = metadata.uid.as_deref().unwrap_or_default();
    format!("{uid}-{}", metadata.generation.unwrap_or_default())
}
