//! Selects the spec to reconcile: the latest spec, or the last applied spec if the latest is unapproved or invalid.

use druid_api::{Etcd, EtcdSpec};

use super::sharing::{Role, Stop, stop};
use crate::arbiter::Activity;
use crate::render::{Spec, SpecError, SpecErrors, check_tls_change};
use crate::spec_approval::is_spec_approved;
use crate::status::auth;

/// The spec that is reconciled.
#[derive(Clone, Debug, PartialEq)]
pub struct EffectiveSpec {
    /// The Etcd, with the effective spec in place of its latest spec.
    pub etcd: Etcd,
    /// The parsed effective spec.
    pub spec: Spec,
    /// Whether the spec may be applied. False if it is unapproved and the last applied spec is unknown.
    pub applies: bool,
    /// Whether this is the Etcd's latest spec.
    pub newest: bool,
    /// During a scale-in, the spec to apply once the surplus members have been removed.
    pub after_scale_in: Option<Box<Self>>,
    /// Why the latest spec is invalid.
    pub problems: Vec<SpecError>,
}

/// Selects the effective spec. With `approved`, changes do not require the reconcile annotation.
///
/// # Errors
/// Fails if the latest spec cannot be parsed and there is no usable earlier spec.
pub fn effective_spec(etcd: &Etcd, approved: bool) -> Result<EffectiveSpec, SpecErrors> {
    let status = etcd.status.as_ref();
    let latest = etcd.spec_with_encryption();
    let is_approved = approved || is_spec_approved(etcd);
    let newest = Spec::parse(etcd);
    let problems = match &newest {
        Ok(spec) => spec.pods.as_ref().err().cloned(),
        Err(problems) => Some(problems.clone()),
    };
    let mut problems = problems.map_or_default(|it| it.0);
    let had_tls = status
        .and_then(|it| it.observed_spec.as_ref()?.get("tls"))
        .is_some();
    if had_tls || etcd.spec.has_managed_tls() {
        problems
            .extend(last_applied(etcd).and_then(|(applied, _)| check_tls_change(&applied, etcd)));
    }
    if etcd.spec.auth.is_none() && status.is_some_and(auth::needs_credentials) {
        problems.push(SpecError::AuthRemoved);
    }
    if (!is_approved || !problems.is_empty())
        && let Some((etcd, spec)) = last_applied(etcd)
    {
        return Ok(EffectiveSpec {
            etcd,
            spec,
            applies: true,
            newest: false,
            after_scale_in: None,
            problems,
        });
    }
    Ok(EffectiveSpec {
        etcd: with_spec(etcd, latest.into_owned()),
        spec: newest?,
        applies: is_approved,
        newest: true,
        after_scale_in: None,
        // Rendering reports these problems.
        problems: Vec::new(),
    })
}

impl EffectiveSpec {
    /// Keeps the last applied spec, with all its members, until a scale-in has removed the surplus members from etcd.
    /// If that spec is unknown, keeps the StatefulSet's replica count `in_set` and suspends all other changes.
    #[must_use]
    pub fn with_all_members(self, in_set: u16) -> Self {
        let replicas = self.spec.replicas;
        let known = last_applied(&self.etcd);
        let members = known.as_ref().map_or(in_set, |(_, it)| it.replicas);
        // Members of a shared cluster must be removed before they hibernate, or the other members could lose quorum.
        let hibernates = replicas == 0 && self.spec.source.kept.is_empty();
        if hibernates || replicas >= members || !self.spec.has_pods() {
            return self;
        }
        let mut previous = self.previous(known, members);
        previous.after_scale_in = Some(Box::new(self));
        previous
    }

    /// Returns the last applied spec, if this spec would lower its quota.
    pub fn before_lowered_quota(&self) -> Option<Self> {
        let (etcd, applied) = last_applied(&self.etcd)?;
        let is_lowered = self.spec.config.quota < applied.config.quota;
        is_lowered.then(|| self.previous(Some((etcd, applied)), self.spec.replicas))
    }

    /// Returns the hibernation or scale-out that this spec starts. `in_set` is the StatefulSet's replica count.
    pub fn replica_change(&self, in_set: u16) -> Option<Activity> {
        let replicas = self.spec.running();
        let applied = self
            .etcd
            .status
            .as_ref()
            .and_then(|it| it.observed_spec.as_ref()?["replicas"].as_u64());
        if in_set == 0 {
            None
        } else if replicas == 0 {
            Some(Activity::Hibernation)
        } else {
            // Pods that a started scale-out has withdrawn return unconditionally, because quorum may depend on them.
            (replicas > in_set && applied < Some(replicas.into())).then_some(Activity::ScaleOut)
        }
    }

    /// Withholds a replica count that a move does not allow, and returns why. `in_set` is the StatefulSet's count.
    pub fn limit_for_move(&mut self, in_set: u16) -> Option<&'static str> {
        let (role, replicas) = (Role::of(&self.etcd), self.spec.replicas);
        if role == Role::Retired && replicas > 0 {
            (self.spec.replicas, self.newest) = (0, false);
            return Some(
                "the cluster has moved to another Etcd; set spec.replicas to 0, or delete this Etcd",
            );
        }
        if in_set == 0 || stop(&self.etcd) != Stop::AfterMove {
            return None;
        }
        let known = last_applied(&self.etcd).filter(|(_, it)| it.replicas > 0);
        let members = known.as_ref().map_or(in_set, |(_, it)| it.replicas);
        // The target's spec lists the members of the source, so a source cannot scale either.
        let is_withheld = replicas == 0 || role == Role::Source && replicas != members;
        if is_withheld {
            let source = self.spec.source.clone();
            *self = self.previous(known, members);
            self.spec.source = source;
        }
        if self.etcd.metadata.deletion_timestamp.is_some() {
            return Some(
                "the deletion waits until the move has ended; see the condition ClusterShared",
            );
        }
        is_withheld.then_some("the change of spec.replicas waits until the move has ended; see the condition ClusterShared")
    }

    /// Returns the last applied spec. If that is not `known`, suspends this spec at the given number of members.
    fn previous(&self, known: Option<(Etcd, Spec)>, members: u16) -> Self {
        let (etcd, spec) = known.unwrap_or_else(|| {
            let mut spec = self.spec.clone();
            (spec.replicas, spec.suspended) = (members, true);
            (self.etcd.clone(), spec)
        });
        Self {
            etcd,
            spec,
            applies: self.applies,
            newest: false,
            problems: self.problems.clone(),
            after_scale_in: None,
        }
    }
}

/// Returns the Etcd with its last applied spec. `spec.upgrade` is always the latest, because pausing an upgrade must
/// not wait for approval.
fn last_applied(etcd: &Etcd) -> Option<(Etcd, Spec)> {
    let stored = etcd.status.as_ref()?.observed_spec.clone()?;
    let mut spec: EtcdSpec = serde_json::from_value(stored).ok()?;
    spec.upgrade.clone_from(&etcd.spec.upgrade);
    let etcd = with_spec(etcd, spec);
    let read = Spec::parse(&etcd).ok()?;
    Some((etcd, read))
}

/// Replaces the spec. `spec.bootstrap` is the latest while it applies, and absent afterwards. The member template
/// therefore changes when the restore has ended, and not when the user edits the field later.
fn with_spec(etcd: &Etcd, mut spec: EtcdSpec) -> Etcd {
    spec.bootstrap = etcd
        .pending_restore()
        .and_then(|_| etcd.spec.bootstrap.clone());
    Etcd {
        spec,
        ..etcd.clone()
    }
}

#[cfg(test)]
mod tests {
    use druid_api::{EtcdStatus, names};
    use serde_json::json;

    use super::*;
    use crate::spec_approval::record_applied_spec;

    fn etcd(quota: &str, generation: i64) -> Etcd {
        serde_json::from_value(json!({
            "metadata": { "name": "main", "namespace": "n", "uid": "u", "generation": generation },
            "spec": { "replicas": 3, "labels": {}, "etcd": { "quota": quota }, "backup": {} },
        }))
        .unwrap()
    }

    fn edited(quota: &str) -> Etcd {
        let before = etcd("8Gi", 1);
        let mut status = EtcdStatus::default();
        record_applied_spec(&mut status, &before.spec, before.metadata.generation).unwrap();
        Etcd {
            status: Some(status),
            ..etcd(quota, 2)
        }
    }

    fn quota(of: &EffectiveSpec) -> i64 {
        of.spec.config.quota >> 30
    }

    #[test]
    fn a_new_etcd_is_applied_and_an_edit_requires_approval() {
        let new = effective_spec(&etcd("8Gi", 1), false).unwrap();
        assert!(new.applies && new.newest);
        let waits = effective_spec(&edited("9Gi"), false).unwrap();
        assert_eq!(
            (quota(&waits), waits.applies, waits.newest),
            (8, true, false)
        );
        assert_eq!(quota(&effective_spec(&edited("9Gi"), true).unwrap()), 9);
        let mut annotated = edited("9Gi");
        let reconcile = names::OPERATION_RECONCILE.to_owned();
        annotated.metadata.annotations = Some([(names::OPERATION.to_owned(), reconcile)].into());
        let annotated = effective_spec(&annotated, false).unwrap();
        assert_eq!((quota(&annotated), annotated.newest), (9, true));
    }

    #[test]
    fn an_invalid_spec_falls_back_to_the_last_applied_spec() {
        let held = effective_spec(&edited("-1"), true).unwrap();
        assert_eq!((quota(&held), held.newest), (8, false));
        assert_eq!(held.problems.len(), 1);
        assert!(effective_spec(&etcd("-1", 1), true).is_err());
    }

    fn scaled(known: bool, replicas: u16) -> Etcd {
        let mut etcd = edited("9Gi");
        etcd.spec.replicas = druid_api::Int32(replicas.into());
        if !known {
            etcd.status = None;
        }
        etcd
    }

    #[test]
    fn a_scale_in_keeps_the_last_applied_spec() {
        let newest = effective_spec(&scaled(true, 1), true).unwrap();
        // Scaling to one member while three are hibernating still starts from three.
        for in_set in [3, 0] {
            let fewer = newest.clone().with_all_members(in_set);
            assert_eq!((quota(&fewer), fewer.spec.replicas), (8, 3));
            assert!(fewer.applies && !fewer.newest && !fewer.spec.suspended);
            assert_eq!(fewer.after_scale_in, Some(Box::new(newest.clone())));
        }
        // After a takeover from etcd-druid, the last applied spec is unknown.
        let unknown = effective_spec(&scaled(false, 1), true)
            .unwrap()
            .with_all_members(3);
        assert_eq!((unknown.spec.replicas, unknown.spec.suspended), (3, true));
        assert!(!unknown.after_scale_in.unwrap().spec.suspended);

        for (known, replicas, in_set) in [
            (true, 5, 3),
            (true, 0, 3),
            (false, 1, 0),
            // The StatefulSet was scaled manually.
            (true, 3, 5),
            (false, 3, 3),
        ] {
            let found = effective_spec(&scaled(known, replicas), true).unwrap();
            assert_eq!(
                found.clone().with_all_members(in_set),
                found,
                "{replicas} {in_set}"
            );
        }
    }

    #[test]
    fn a_joined_source_keeps_its_replicas_and_a_retired_source_gets_none() {
        for (reason, replicas, in_set, expected) in [
            ("MoveSource", 0, 3, 3),
            ("MoveSource", 5, 3, 3),
            ("MoveSource", 3, 0, 3),
            ("MoveSourceStopped", 0, 3, 0),
            ("Retired", 3, 0, 0),
        ] {
            let mut etcd = scaled(true, replicas);
            let condition = json!([{
                "type": "ClusterShared", "status": "", "reason": reason, "message": "",
                "lastTransitionTime": "", "lastUpdateTime": "",
            }]);
            etcd.status.as_mut().unwrap().conditions = serde_json::from_value(condition).unwrap();
            let mut found = effective_spec(&etcd, true).unwrap();
            assert_eq!(
                found.limit_for_move(in_set).is_some(),
                replicas != expected,
                "{reason} {replicas}"
            );
            assert_eq!(
                found.with_all_members(in_set).spec.replicas,
                expected,
                "{reason} {replicas}"
            );
        }
    }

    #[test]
    fn a_pause_requires_no_approval() {
        let mut paused = edited("9Gi");
        paused.spec.upgrade = serde_json::from_value(json!({ "paused": true })).unwrap();
        assert!(effective_spec(&paused, false).unwrap().spec.upgrade.paused);
        // If nothing else has changed, the latest spec is effective.
        let mut alone = edited("8Gi");
        alone.spec.upgrade = paused.spec.upgrade;
        assert!(effective_spec(&alone, false).unwrap().newest);
    }

    /// Earlier druid versions did not store the applied spec.
    #[test]
    fn an_unapproved_edit_is_not_applied_without_an_earlier_spec() {
        let mut unknown = edited("9Gi");
        unknown.status.as_mut().unwrap().observed_spec = None;
        let found = effective_spec(&unknown, false).unwrap();
        assert!(!found.applies && found.newest);
    }
}
