//! What people are told of a spec that cannot be followed.

use druid_core::api;
use druid_core::operator::render::{SpecError, SpecErrors};
use druid_core::operator::status::operation::{
    Code, Component, Failure, Operation, OperationKind, Outcome,
};
use druid_core::problem::Diagnostic as _;

use super::Context;
use crate::clock::now;
use crate::operator::request::ApiError;
use crate::operator::workqueue::Next;

/// Says of an Etcd that nothing can be made from it why that is so. What runs goes on.
pub(super) async fn unusable(
    context: &Context,
    etcd: &api::Etcd,
    problems: &SpecErrors,
) -> Result<Next, ApiError> {
    let operation = Operation {
        kind: OperationKind::Reconcile,
        outcome: Outcome::Failed(failures(&problems.0).collect()),
    };
    let mut status = etcd.status.clone().unwrap_or_default();
    operation.apply(&mut status, run_id(etcd).as_str(), now());
    if etcd.status.as_ref() != Some(&status) {
        context.apis.write_status(etcd, &status).await?;
    }
    Ok(Next::AwaitChange)
}

pub(super) fn failures<'a>(
    problems: impl IntoIterator<Item = &'a SpecError>,
) -> impl Iterator<Item = Failure> {
    problems.into_iter().map(|problem| Failure {
        code: Code::Sync(Component::StatefulSet),
        message: problem.field().to_owned(),
        cause: problem.with_remedy(),
    })
}

pub(super) fn run_id(etcd: &api::Etcd) -> String {
    let metadata = &etcd.metadata;
    let uid = metadata.uid.as_deref().unwrap_or_default();
    format!("{uid}-{}", metadata.generation.unwrap_or_default())
}
