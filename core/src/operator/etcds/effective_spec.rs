//! Which spec is reconciled: the newest one, or the last one before if the newest is not approved
//! or cannot work.

use serde_json::Value;

use crate::api::{Etcd, EtcdSpec, EtcdStatus, names};
use crate::operator::render::{Spec, SpecError, SpecErrors};

/// The spec that is reconciled.
#[derive(Clone, Debug, PartialEq)]
pub struct EffectiveSpec {
    /// The Etcd, with this spec in place of what is asked for now.
    pub etcd: Etcd,
    /// The same, read.
    pub spec: Spec,
    /// Whether what belongs to it is to be made what this spec asks for. Not if nobody has approved it and
    /// the one before is not known.
    pub applies: bool,
    /// Whether it is what is asked for now.
    pub newest: bool,
    /// What is followed once the members have left that it does not have.
    pub fewer: Option<Box<Self>>,
    /// Why what is asked for now cannot be.
    pub problems: Vec<SpecError>,
}

/// Chooses it. `approved`: whether changes need nobody's approval.
///
/// # Errors
/// If neither what is asked for now nor anything before can be worked on.
pub fn effective_spec(etcd: &Etcd, approved: bool) -> Result<EffectiveSpec, SpecErrors> {
    let status = etcd.status.as_ref();
    let observed = status.and_then(|it| it.observed_generation);
    let asked = approved
        || is_reconcile_requested(etcd)
        || observed.is_none()
        // What was followed once is kept so: drift heals.
        || observed == etcd.metadata.generation
        || status.is_some_and(|it| it.observed_spec.is_some() && it.observed_spec == written(&etcd.spec).ok());
    let newest = Spec::parse(etcd);
    let problems = match &newest {
        Ok(spec) => spec.pods.as_ref().err().cloned(),
        Err(problems) => Some(problems.clone()),
    };
    let problems = problems.map(|it| it.0).unwrap_or_default();
    if (!asked || !problems.is_empty())
        && let Some((etcd, spec)) = before(etcd)
    {
        return Ok(EffectiveSpec {
            etcd,
            spec,
            applies: true,
            newest: false,
            fewer: None,
            problems,
        });
    }
    Ok(EffectiveSpec {
        etcd: etcd.clone(),
        spec: newest?,
        applies: asked,
        newest: true,
        fewer: None,
        // Whoever makes the objects finds them.
        problems: Vec::new(),
    })
}

impl EffectiveSpec {
    /// Keeps all members of a cluster that is to have fewer, until those that have to go have left: the last spec
    /// that was followed still is. Where none is known, there are as many as the StatefulSet has, and all is left
    /// as it is.
    #[must_use]
    pub fn with_all_members(self, in_set: u16) -> Self {
        let replicas = self.spec.replicas;
        let known = before(&self.etcd);
        let members = known.as_ref().map_or(in_set, |(_, it)| it.replicas);
        // Members that share their cluster leave it before they sleep: the others would lose their quorum.
        let sleeps = replicas == 0 && self.spec.source.kept.is_empty();
        if sleeps || replicas >= members || !self.spec.has_pods() {
            return self;
        }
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
            fewer: Some(Box::new(self)),
        }
    }
}

/// Whether the Etcd has the annotation that asks for a reconcile.
pub fn is_reconcile_requested(etcd: &Etcd) -> bool {
    let annotations = etcd.metadata.annotations.as_ref();
    let asks = |name: &str| {
        let value = annotations.and_then(|all| all.get(name));
        value.is_some_and(|it| it == names::OPERATION_RECONCILE)
    };
    [names::OPERATION, names::LEGACY_OPERATION]
        .into_iter()
        .any(asks)
}

/// The Etcd with the spec that was followed last. How it takes part in upgrades is what is asked for now:
/// nobody waits for approval to pause one.
fn before(etcd: &Etcd) -> Option<(Etcd, Spec)> {
    let stored = etcd.status.as_ref()?.observed_spec.clone()?;
    let mut spec: EtcdSpec = serde_json::from_value(stored).ok()?;
    spec.upgrade.clone_from(&etcd.spec.upgrade);
    let etcd = Etcd {
        spec,
        ..etcd.clone()
    };
    let read = Spec::parse(&etcd).ok()?;
    Some((etcd, read))
}

/// Notes that this spec is followed.
///
/// # Errors
/// If it cannot be written as JSON.
pub fn note(
    status: &mut EtcdStatus,
    spec: &EtcdSpec,
    generation: Option<i64>,
) -> Result<(), serde_json::Error> {
    status.observed_generation = generation;
    status.observed_spec = Some(written(spec)?);
    Ok(())
}

/// A spec as it is noted: without how it takes part in upgrades, which nobody has to approve.
fn written(spec: &EtcdSpec) -> Result<Value, serde_json::Error> {
    let mut spec = serde_json::to_value(spec)?;
    if let Value::Object(fields) = &mut spec {
        fields.remove("upgrade");
    }
    without_null(&mut spec);
    Ok(spec)
}

/// The API server keeps none.
fn without_null(value: &mut Value) {
    match value {
        Value::Object(object) => {
            object.retain(|_, it| !it.is_null());
            object.values_mut().for_each(without_null);
        }
        Value::Array(list) => list.iter_mut().for_each(without_null),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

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
        note(&mut status, &before.spec, before.metadata.generation).unwrap();
        Etcd {
            status: Some(status),
            ..etcd(quota, 2)
        }
    }

    fn quota(of: &EffectiveSpec) -> i64 {
        of.spec.config.quota >> 30
    }

    #[test]
    fn a_new_one_is_followed_and_an_edit_when_somebody_approves_it() {
        let new = effective_spec(&etcd("8Gi", 1), false).unwrap();
        assert!(new.applies && new.newest);
        let waits = effective_spec(&edited("9Gi"), false).unwrap();
        assert_eq!(
            (quota(&waits), waits.applies, waits.newest),
            (8, true, false)
        );
        assert_eq!(quota(&effective_spec(&edited("9Gi"), true).unwrap()), 9);
        let mut asked = edited("9Gi");
        let reconcile = names::OPERATION_RECONCILE.to_owned();
        asked.metadata.annotations = Some([(names::OPERATION.to_owned(), reconcile)].into());
        let asked = effective_spec(&asked, false).unwrap();
        assert_eq!((quota(&asked), asked.newest), (9, true));
    }

    #[test]
    fn what_cannot_be_followed_leaves_the_last_one_that_could() {
        let held = effective_spec(&edited("-1"), true).unwrap();
        assert_eq!((quota(&held), held.newest), (8, false));
        assert_eq!(held.problems.len(), 1);
        assert!(effective_spec(&etcd("-1", 1), true).is_err());
    }

    fn scaled(known: bool, replicas: u16) -> Etcd {
        let mut etcd = edited("9Gi");
        etcd.spec.replicas = crate::api::Int32(replicas.into());
        if !known {
            etcd.status = None;
        }
        etcd
    }

    #[test]
    fn a_cluster_keeps_its_members_and_what_it_was_until_the_others_have_left() {
        let newest = effective_spec(&scaled(true, 1), true).unwrap();
        // Whoever asks for one while three go to sleep has three.
        for in_set in [3, 0] {
            let fewer = newest.clone().with_all_members(in_set);
            assert_eq!((quota(&fewer), fewer.spec.replicas), (8, 3));
            assert!(fewer.applies && !fewer.newest && !fewer.spec.suspended);
            assert_eq!(fewer.fewer, Some(Box::new(newest.clone())));
        }
        // As etcd-druid leaves it: nobody knows what it was.
        let unknown = effective_spec(&scaled(false, 1), true)
            .unwrap()
            .with_all_members(3);
        assert_eq!((unknown.spec.replicas, unknown.spec.suspended), (3, true));
        assert!(!unknown.fewer.unwrap().spec.suspended);

        for (known, replicas, in_set) in [
            (true, 5, 3),
            (true, 0, 3),
            (false, 1, 0),
            // Somebody has given the StatefulSet more.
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
    fn nobody_approves_a_pause() {
        let mut paused = edited("9Gi");
        paused.spec.upgrade = serde_json::from_value(json!({ "paused": true })).unwrap();
        assert!(effective_spec(&paused, false).unwrap().spec.upgrade.paused);
        // If nothing else has changed, all is followed.
        let mut alone = edited("8Gi");
        alone.spec.upgrade = paused.spec.upgrade;
        assert!(effective_spec(&alone, false).unwrap().newest);
    }

    /// As an earlier release left it.
    #[test]
    fn an_edit_that_nobody_approved_is_not_applied_if_the_spec_before_is_not_known() {
        let mut unknown = edited("9Gi");
        unknown.status.as_mut().unwrap().observed_spec = None;
        let found = effective_spec(&unknown, false).unwrap();
        assert!(!found.applies && found.newest);
    }
}
