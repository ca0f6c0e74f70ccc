//! Creates or completes one object. Each attempt starts from the object's current state, so it can be repeated.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use druid_objects::ServedVersions;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::objects_api::{Failure, ObjectsApi, ServedResource};
use crate::logic::recreate::existing::{Treatment, has_content, is_terminating, treatment};
use crate::logic::recreate::manifest::{GroupKind, Manifest, ObjectId};
use crate::logic::recreate::plan::Plan;
use crate::logic::recreate::problem::{Obstacle, RecreateProblem};
use crate::logic::recreate::report::ObjectResult;
use crate::logic::recreate::volume::{binding_problem, claimed_volume};
use crate::logic::recreate::writes::{self, FoundOwner, is_marked};
use crate::output::eprint_line;

/// Most obstacles last only a moment, so the first retries are quick and silent.
const QUICK_RETRIES: u32 = 10;
const QUICK_RETRY_INTERVAL: Duration = Duration::from_millis(50);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Steps<'a> {
    api: ObjectsApi<'a>,
    plan: &'a Plan<'a>,
    started: Instant,
    timeout: Duration,
    /// The namespaces that this run, or an interrupted one, has created.
    new_namespaces: RefCell<BTreeSet<String>>,
}

impl<'a> Steps<'a> {
    pub(super) fn new(api: ObjectsApi<'a>, plan: &'a Plan<'a>, timeout: Duration) -> Self {
        Self {
            api,
            plan,
            started: Instant::now(),
            timeout,
            new_namespaces: RefCell::default(),
        }
    }

    pub(super) async fn create(&self, manifest: &Manifest) -> Result<ObjectResult, Failure> {
        let id = &manifest.id;
        let result = self
            .retry(id, async || self.try_create(manifest).await)
            .await?;

        if result == ObjectResult::Created {
            if id.is_core("Namespace") {
                self.new_namespaces.borrow_mut().insert(id.name.clone());
            } else if id.is_crd() {
                self.retry(id, async || self.require_served(manifest).await)
                    .await?;
            }
        }
        Ok(result)
    }

    /// Returns the warnings. An object without the mark is only compared with its manifest.
    pub(super) async fn complete(
        &self,
        manifest: &Manifest,
    ) -> Result<Vec<RecreateProblem>, Failure> {
        self.retry(&manifest.id, async || self.try_complete(manifest).await)
            .await
    }

    async fn retry<T>(
        &self,
        id: &ObjectId,
        attempt: impl AsyncFn() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut retries = 0;
        loop {
            let obstacle = match attempt().await {
                Err(Failure::Blocked(obstacle)) => obstacle,
                result => return result,
            };

            // Controllers write a new object several times, so a conflict is retried even after the timeout.
            let is_quick = retries < QUICK_RETRIES;
            let is_routine = is_quick && obstacle == Obstacle::Conflict;
            if self.started.elapsed() >= self.timeout && !is_routine {
                return Err(Failure::Blocked(obstacle));
            }

            if retries == QUICK_RETRIES {
                eprint_line(format_args!("{id}: waiting for {obstacle}"));
            }
            let interval = if is_quick {
                QUICK_RETRY_INTERVAL
            } else {
                POLL_INTERVAL
            };
            sleep(interval).await;
            retries += 1;
        }
    }

    async fn try_create(&self, manifest: &Manifest) -> Result<ObjectResult, Failure> {
        let id = &manifest.id;
        let resource = self.resource_for(manifest).await?;
        self.require_default_account(manifest).await?;

        let object = writes::creation(manifest, &resource.api_version);
        let failure = match self.api.create(&resource, id, &object).await {
            Ok(_) => return Ok(ObjectResult::Created),
            // An existing object does not always cause a conflict: quotas and node ports are checked first.
            Err(failure @ (Failure::Blocked(Obstacle::Conflict) | Failure::Rejected(_))) => failure,
            Err(failure) => return Err(failure),
        };

        let Some(live) = self.api.get(&resource, id).await? else {
            return Err(failure);
        };

        match treatment(manifest, &live, self.is_in_new_namespace(id)) {
            Treatment::AwaitDeletion => Err(Failure::Blocked(Obstacle::ObjectTerminating)),
            Treatment::Resume => Ok(ObjectResult::Created),
            Treatment::Keep => Ok(ObjectResult::Unchanged),
            Treatment::Overwrite => {
                let object = writes::replacement(manifest, &resource.api_version, &live);
                self.api.replace(&resource, id, &object).await?;
                Ok(ObjectResult::Overwritten)
            }
        }
    }

    /// A controller creates the account shortly after the namespace. Until then, the API server rejects its pods.
    async fn require_default_account(&self, manifest: &Manifest) -> Result<(), Failure> {
        let id = &manifest.id;
        let uses_account =
            id.is_core("Pod") && manifest.object["spec"]["serviceAccountName"] == "default";
        if !uses_account || !self.is_in_new_namespace(id) {
            return Ok(());
        }

        match self
            .api
            .find(&ObjectId::default_account(id.namespace.as_deref()), None)
            .await?
        {
            Some(_) => Ok(()),
            None => Err(Failure::Blocked(Obstacle::NoDefaultAccount)),
        }
    }

    fn is_in_new_namespace(&self, id: &ObjectId) -> bool {
        let new_namespaces = self.new_namespaces.borrow();
        id.namespace
            .as_ref()
            .is_some_and(|namespace| new_namespaces.contains(namespace))
    }

    async fn require_served(&self, crd: &Manifest) -> Result<(), Failure> {
        let expected = ServedVersions::from_crd(&crd.object).count();
        if self
            .api
            .discover(&GroupKind::from_crd(&crd.object))
            .await?
            .len()
            < expected
        {
            return Err(Failure::Blocked(Obstacle::CrdNotServed));
        }
        Ok(())
    }

    /// Returns the manifest's own version, or an equivalent version of a custom resource.
    async fn resource_for(&self, manifest: &Manifest) -> Result<ServedResource, Failure> {
        let kind = &manifest.id.group_kind;
        let resources = self.api.resources(kind).await?;
        let in_version = |version: &str| {
            resources
                .iter()
                .find(|resource| resource.api_version == version)
                .cloned()
        };
        if let Some(resource) = in_version(&manifest.api_version) {
            return Ok(resource);
        }

        let not_served = || RecreateProblem::KindNotServed {
            api_version: manifest.api_version.clone(),
            kind: kind.kind.clone(),
        };
        let plural = &resources.first().ok_or_else(not_served)?.plural;
        let crd = ObjectId::crd(&format!("{plural}.{}", kind.group));
        let crd = self.api.find(&crd, None).await?.ok_or_else(not_served)?;

        let versions = ServedVersions::from_crd(&crd);
        let equivalent = versions.equivalent_of(&manifest.api_version);
        Ok(equivalent.and_then(in_version).ok_or_else(not_served)?)
    }

    async fn try_complete(&self, manifest: &Manifest) -> Result<Vec<RecreateProblem>, Failure> {
        let id = &manifest.id;
        let resource = self.resource_for(manifest).await?;
        let live = self
            .api
            .get(&resource, id)
            .await?
            .ok_or(RecreateProblem::ObjectDeleted)?;

        let mut warnings = Vec::new();
        if is_marked(&live) {
            let owners = self.find_owners(manifest, &mut warnings).await?;
            self.restore_ownership(manifest, &resource, &live, &owners)
                .await?;
        } else if !has_content(&live, manifest) {
            return Err(RecreateProblem::ObjectDiffers(id.kind_and_name()).into());
        }

        // The advice is optional, and the administrator of a namespace may not be allowed to read volumes.
        if let Some(volume) = claimed_volume(id, &live)
            && let Ok(volume) = self.api.find(&volume, None).await
        {
            warnings.extend(binding_problem(&live, volume.as_ref()));
        }
        Ok(warnings)
    }

    async fn find_owners(
        &self,
        manifest: &Manifest,
        warnings: &mut Vec<RecreateProblem>,
    ) -> Result<Vec<FoundOwner>, Failure> {
        let mut owners = Vec::new();
        for reference in &manifest.ownership.owner_references {
            let id = manifest.id.owner(reference);
            match self.api.find(&id, reference["apiVersion"].as_str()).await? {
                // The garbage collector would delete the object together with a terminating owner.
                Some(owner) if !is_terminating(&owner) => {
                    owners.push(FoundOwner::new(reference, &owner));
                }
                // The object keeps its mark, so that the next run adds the reference.
                _ if self.plan.contains_owner(&id) => {
                    return Err(RecreateProblem::OwnerNotCreated(id.kind_and_name()).into());
                }
                _ => warnings.push(RecreateProblem::OwnerMissing(id.kind_and_name())),
            }
        }
        Ok(owners)
    }

    async fn restore_ownership(
        &self,
        manifest: &Manifest,
        resource: &ServedResource,
        live: &Value,
        owners: &[FoundOwner],
    ) -> Result<(), Failure> {
        let live = match writes::owners_patch(live, owners) {
            Some(patch) => &self.api.patch(resource, &manifest.id, &patch).await?,
            None => live,
        };

        let patch = writes::managers_patch(manifest, live, owners);
        let completed = self.api.patch(resource, &manifest.id, &patch).await?;
        if is_marked(&completed) {
            return Err(RecreateProblem::ManagersNotRestored.into());
        }
        Ok(())
    }
}
