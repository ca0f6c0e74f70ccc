//! `kubectl druid move`.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use druid_api::Etcd;
use druid_operator_core::render::{TLS_CERTIFICATE, missing_secrets, secret_references};
use druid_operator_core::status::Lookup;
use druid_upgrade::problem::Diagnostic as _;
use druid_util::lines::Line;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use serde_json::{Value, json};

use super::api::{parsed, removed_path};
use super::args::{Format, MoveArgs};
use super::connect::{Cluster, Connection};
use super::error::KubectlError;
use super::output::{eprint_line, show};
use crate::logic::move_cluster::secrets::{Secrets, SharedValue, missing_copies};
use crate::logic::move_cluster::{self, Goal, Refusal, Step};
use crate::logic::{Stop, StopTimer};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long a busy source is awaited before the move is refused. Members are unready during a leader election, such as
/// the election at the end of a rollback.
const BUSY_SOURCE_GRACE: Duration = Duration::from_secs(10);

/// The source or the target of a move.
struct Side {
    cluster: Cluster,
    name: String,
}

pub(super) async fn run(
    connection: &Connection,
    cluster: &Cluster,
    args: &MoveArgs,
) -> Result<(), KubectlError> {
    let (cluster, name) = cluster.for_etcd(&args.source.name);
    let from = Side { cluster, name };
    let mut there = connection.clone();
    there.context = args.to_context.clone().or(there.context);
    let namespace = args
        .target
        .namespace
        .as_ref()
        .unwrap_or(&from.cluster.namespace);
    let to = Side {
        cluster: there.open().await?.at(namespace),
        name: args.target.name.clone(),
    };
    Box::pin(drive(&from, &to, args)).await
}

/// Runs the steps and prints the progress.
async fn drive(from: &Side, to: &Side, args: &MoveArgs) -> Result<(), KubectlError> {
    let goal = match (args.finish, args.back) {
        (true, _) => Goal::Finished,
        (_, true) => Goal::Back,
        (false, false) => Goal::Joined,
    };
    let mut source = from.cluster.readable(&from.name).await?;
    let (began, mut message) = (Instant::now(), String::new());
    let mut stop_timer = StopTimer::default();
    while began.elapsed() <= args.timeout.0 {
        let target = to
            .cluster
            .request("get the Etcd", to.api().get_opt(&to.name))
            .await?;
        let step = match move_cluster::next(goal, &source, target.as_ref()) {
            Err(Refusal::SourceBusy(why)) if began.elapsed() < BUSY_SOURCE_GRACE => {
                Step::Wait(format!("waiting for the source: {why}"))
            }
            decided => decided?,
        };
        let says = match step {
            Step::Create => {
                let source = parsed(from.cluster.etcd_to_change(&from.name).await?)?;
                let created = to.create(from, &source, args).await?;
                if args.dry_run {
                    show(
                        &created,
                        if matches!(args.output, Format::Json) {
                            Format::Json
                        } else {
                            Format::Yaml
                        },
                        <_>::default,
                    );
                    return Ok(());
                }
                "created the target".to_owned()
            }
            Step::DropSource(patch) => {
                to.patch(&patch).await?;
                "removing the source members".to_owned()
            }
            Step::StopSource(patch) => {
                from.patch(&patch).await?;
                "retiring the source".to_owned()
            }
            Step::DeleteTarget => {
                to.delete(target).await?;
                "removing the target members".to_owned()
            }
            Step::Wait(why) => {
                to.require_progress(goal, target.as_ref(), &mut stop_timer, began.elapsed())?;
                why
            }
            Step::Done => {
                show(&target, args.output, || {
                    Line::new(done(goal, &from.name, &to.name)).into()
                });
                return Ok(());
            }
        };
        if says != message {
            eprint_line(format_args!("{:4} s  {says}", began.elapsed().as_secs()));
            message = says;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        source = from.read_again(source).await?;
    }
    Err(KubectlError::Unfinished(message))
}

fn done(goal: Goal, source: &str, target: &str) -> String {
    match goal {
        Goal::Joined => format!(
            "{target} has joined. Point clients at the Service {target}-client, then rerun with --finish, or with \
             --back to roll back. Until then, the cluster requires both Etcds."
        ),
        Goal::Finished => format!(
            "The cluster has moved to {target}. The Etcd {source} is retired; you can delete it and its PVCs."
        ),
        Goal::Back => {
            format!(
                "The cluster runs only on {source} again. The PVCs and Secrets of {target} are kept."
            )
        }
    }
}

impl Side {
    fn api(&self) -> Api<Etcd> {
        Api::namespaced(self.cluster.client.clone(), &self.cluster.namespace)
    }

    /// Fails once the target's rolling update has stopped. A rollback deletes the target, and does not depend on it.
    fn require_progress(
        &self,
        goal: Goal,
        target: Option<&Etcd>,
        timer: &mut StopTimer,
        elapsed: Duration,
    ) -> Result<(), KubectlError> {
        let stop = target.and_then(Stop::from_attempt);
        let has_ended = timer.ends_wait(stop.as_ref(), elapsed);
        match stop {
            Some(stop) if has_ended && goal != Goal::Back => {
                let key = (self.cluster.namespace.clone(), self.name.clone());
                Err(KubectlError::MoveStopped {
                    cause: stop.with_remedy(&key),
                    target: self.name.clone(),
                })
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Keeps the last copy of an Etcd whose deletion was waiting for the end of the move.
    async fn read_again(&self, last: Box<Etcd>) -> Result<Box<Etcd>, KubectlError> {
        match self.cluster.readable(&self.name).await {
            Err(KubectlError::NoEtcd { .. }) if last.metadata.deletion_timestamp.is_some() => {
                Ok(last)
            }
            read => read,
        }
    }

    /// Validates the target, and creates it with its Secrets unless this is a dry run.
    async fn create(
        &self,
        from: &Self,
        source: &Etcd,
        args: &MoveArgs,
    ) -> Result<Etcd, KubectlError> {
        let mut target = move_cluster::target(source, &self.cluster.namespace, &self.name)?;
        if let Some(path) = &args.patch {
            let invalid =
                |why: String| Refusal::InvalidSpec(format!("--patch {}: {why}", path.display()));
            let text = druid_common::text::read(path).map_err(|it| invalid(it.to_string()))?;
            let patch = druid_common::text::yaml(&text).map_err(|it| invalid(it.to_string()))?;
            target = patched(&target, &patch).map_err(|it| invalid(it.to_string()))?;
        }

        let apart = from.cluster.server != self.cluster.server;
        let required = move_cluster::check(source, &target, apart)?;
        // A target without its advertised URLs would add a member that the source cannot reach. This also names a missing
        // namespace, in which every Secret would be missing too.
        self.cluster.require_storable(&target).await?;
        self.check_certificates(required.server_names).await?;
        self.require_user_secrets(&target).await?;

        // The Secrets come first, because a repeated command skips this function once the Etcd exists.
        self.copy_secrets(from, &required.shared_values, args.dry_run)
            .await?;
        if !args.dry_run {
            self.cluster.create_etcd(&target).await?;
        }
        Ok(target)
    }

    async fn check_certificates(&self, server_names: Vec<(String, String)>) -> Result<(), Refusal> {
        for (secret, host) in server_names {
            if let Lookup::Found(found) = self.cluster.secret(&secret).await
                && certificate_covers(&found, &host) == Some(false)
            {
                return Err(Refusal::NameNotCertified { secret, host });
            }
        }
        Ok(())
    }

    async fn require_user_secrets(&self, target: &Etcd) -> Result<(), Refusal> {
        let target = move_cluster::without_credentials(target);

        let mut there = BTreeSet::new();
        for secret in secret_references(&target) {
            // If the user cannot read Secrets, the operator reports a missing Secret later.
            if self.cluster.secret(&secret.name).await != Lookup::Missing {
                there.insert(secret.name);
            }
        }
        match missing_secrets(&target, &there).first() {
            Some(missing) => Err(Refusal::InvalidSpec(missing.with_remedy())),
            None => Ok(()),
        }
    }

    /// Copies the values that the target lacks. A dry run checks that the user may do so.
    async fn copy_secrets(
        &self,
        from: &Self,
        values: &[SharedValue],
        dry_run: bool,
    ) -> Result<(), KubectlError> {
        let source_names = values.iter().map(|value| value.source.secret.as_str());
        let of_source = from.read_secrets(source_names.collect()).await?;
        let target_names = values.iter().map(|value| value.target.secret.as_str());
        let of_target = self.read_secrets(target_names.collect()).await?;

        let api = self.secrets();
        let params = PostParams {
            dry_run,
            ..PostParams::default()
        };
        let verb = if dry_run { "would copy" } else { "copied" };
        for copy in missing_copies(values, &of_source, &of_target)? {
            let create = Box::pin(api.create(&params, &copy));
            self.cluster.request("create a Secret", create).await?;
            eprint_line(format_args!(
                "{verb} the source's credentials to Secret {}/{}",
                self.cluster.namespace,
                copy.name_any()
            ));
        }
        Ok(())
    }

    fn secrets(&self) -> Api<Secret> {
        Api::namespaced(self.cluster.client.clone(), &self.cluster.namespace)
    }

    /// Returns those of the Secrets that exist.
    async fn read_secrets(&self, names: BTreeSet<&str>) -> Result<Secrets, KubectlError> {
        let api = self.secrets();
        let mut found = Secrets::new();
        for name in names {
            let secret = self
                .cluster
                .request("get a Secret", api.get_opt(name))
                .await?;
            found.extend(secret.map(|secret| (name.to_owned(), secret)));
        }
        Ok(found)
    }

    async fn patch(&self, patch: &Value) -> Result<(), KubectlError> {
        let (api, params, patch) = (self.api(), PatchParams::default(), Patch::Merge(patch));
        self.cluster
            .request(
                "patch the Etcd",
                ignore_conflict(api.patch(&self.name, &params, &patch)),
            )
            .await
    }

    async fn delete(&self, seen: Option<Etcd>) -> Result<(), KubectlError> {
        let resource_version = seen.and_then(|it| it.metadata.resource_version);
        let params = DeleteParams::background().preconditions(Preconditions {
            resource_version,
            uid: None,
        });
        self.cluster
            .request(
                "delete the Etcd",
                ignore_conflict(self.api().delete(&self.name, &params)),
            )
            .await
    }
}

/// Returns whether the Secret's certificate is valid for the host, or `None` if it does not parse.
pub(super) fn certificate_covers(secret: &Secret, host: &str) -> Option<bool> {
    let chain = druid_common::web::certificates::certificates(
        &secret.data.as_ref()?.get(TLS_CERTIFICATE)?.0,
    )
    .ok()?;
    let own = webpki::EndEntityCert::try_from(chain.first()?).ok()?;
    Some(
        own.verify_is_valid_for_subject_name(&host.try_into().ok()?)
            .is_ok(),
    )
}

/// Ignores a conflict: the next iteration reads the Etcd again.
async fn ignore_conflict<T>(request: impl Future<Output = kube::Result<T>>) -> kube::Result<()> {
    match request.await {
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
        done => done.map(drop),
    }
}

#[derive(Debug, thiserror::Error)]
enum InvalidPatch {
    #[error("the patch is not a mapping; expected a document such as `spec: {{ ... }}`")]
    NotAMapping,
    #[error(transparent)]
    NotAnEtcd(#[from] serde_json::Error),
    #[error("an Etcd has no field {0}")]
    UnknownField(String),
}

/// Applies the patch. An unknown field is an error, so that typos are not silently dropped.
fn patched(target: &Etcd, patch: &Value) -> Result<Etcd, InvalidPatch> {
    // serde's error would quote the content, and a file passed by mistake may be a private key.
    if !patch.is_object() {
        return Err(InvalidPatch::NotAMapping);
    }
    let mut merged = json!(target);
    json_patch::merge(&mut merged, patch);
    let read: Etcd = serde_json::from_value(merged.clone())?;
    let lost = removed_path(&merged, &json!(read));
    lost.map_or(Ok(read), |it| Err(InvalidPatch::UnknownField(it)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_passed_as_a_patch_is_not_leaked() {
        let etcd = json!({ "metadata": {}, "spec": { "replicas": 1, "labels": {}, "etcd": {}, "backup": {} } });
        let why = patched(&serde_json::from_value(etcd).unwrap(), &json!("SECRET")).unwrap_err();
        assert!(!why.to_string().contains("SECRET"), "{why}");
    }
}
