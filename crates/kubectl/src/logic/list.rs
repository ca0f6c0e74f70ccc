//! `kubectl druid list`.

use std::collections::{BTreeMap, BTreeSet};

use druid_api::conditions::{self, Kind, Truth};
use druid_api::{Etcd, EtcdStatus, Time};
use druid_operator_core::upgrade_summary::StatusPhase;
use druid_util::lines::Lines;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::StatefulSet;
use serde::Serialize;

use super::age::age_of;
use super::colour::{Colours, Tone};
use super::etcd_object::EtcdObject;
use super::image;
use super::operator_error::OperatorError;
use super::table::{Cell, lines};

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Row {
    pub namespace: String,
    pub name: String,
    /// Whether all pods are ready and up to date.
    pub ready: Option<bool>,
    pub members_ready: i64,
    /// The desired number of members.
    pub members: i64,
    /// The etcd versions of the members, or their image tag.
    pub versions: BTreeSet<String>,
    /// `none` without a store; otherwise `ready`, `failing`, or `unknown`.
    pub backup: &'static str,
    /// The phase of the current or most recent upgrade.
    pub upgrade: Option<String>,
    /// The causes in `status.lastErrors`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    pub created: Option<Time>,
    /// The parse error, if the object is invalid.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreadable: Option<String>,
}

impl Row {
    /// Returns the rows, sorted by namespace and name. `stateful_sets` provides the version of Etcds that were never
    /// upgraded, and may be empty.
    pub fn all(found: &[EtcdObject], stateful_sets: &[StatefulSet]) -> Vec<Self> {
        let mut images = BTreeMap::new();
        for set in stateful_sets {
            let of = (&set.metadata.namespace, &set.metadata.name);
            let pod = set.spec.as_ref().and_then(|it| it.template.spec.as_ref());
            if let ((Some(namespace), Some(name)), Some(pod)) = (of, pod) {
                images.insert((namespace.clone(), name.clone()), image::version(pod));
            }
        }
        let mut rows: Vec<_> = found
            .iter()
            .map(|it| Self::of(it, images.get(&it.key()).cloned().flatten()))
            .collect();
        rows.sort_by(|a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
        rows
    }

    fn of(found: &EtcdObject, image: Option<String>) -> Self {
        let bare = Self {
            namespace: found.namespace.clone(),
            name: found.name.clone(),
            ready: None,
            members_ready: 0,
            members: 0,
            versions: BTreeSet::new(),
            backup: "unknown",
            upgrade: None,
            error: None,
            created: found.created.map(Time::seconds),
            unreadable: None,
        };
        let etcd = match &found.etcd {
            Ok(etcd) => etcd,
            Err(error) => {
                return Self {
                    unreadable: Some(error.to_string()),
                    ..bare
                };
            }
        };
        let status = etcd.status.as_ref();
        let mut versions = status.map_or_default(versions);
        if versions.is_empty() {
            versions.extend(image);
        }
        Self {
            ready: status.and_then(|it| it.ready),
            members_ready: status.map_or_default(members_ready),
            members: etcd.spec.replicas.0,
            versions,
            backup: backup(etcd),
            upgrade: status.and_then(|it| it.upgrade.as_ref()?.phase.clone()),
            error: OperatorError::from_status(etcd).map(|error| error.causes),
            ..bare
        }
    }

    /// The success of an earlier rolling update must not be taken for the result of a change that has failed since.
    fn upgrade_cell(&self) -> Cell {
        let phase = self.upgrade.as_deref();
        let is_idle = phase.is_none_or(|phase| phase == StatusPhase::Succeeded.word());
        if is_idle && self.error.is_some() {
            return Cell::toned("Error", Tone::Bad);
        }
        Cell::toned(phase.unwrap_or_default(), Tone::of(phase))
    }

    fn cells(&self, now: Timestamp) -> [Cell; 8] {
        let all = (self.members_ready, self.members);
        let members = if self.unreadable.is_some() {
            Cell::known(None)
        } else {
            let tone = if all.0 < all.1 {
                Tone::Held
            } else {
                Tone::Plain
            };
            Cell::toned(&format!("{}/{}", all.0, all.1), tone)
        };
        let ready = match (self.ready, &self.unreadable) {
            (_, Some(_)) => Cell::toned("unreadable", Tone::Bad),
            (Some(true), None) => Cell::toned("true", Tone::Good),
            (Some(false), None) => Cell::toned("false", Tone::Held),
            (None, None) => Cell::known(None),
        };
        let versions: Vec<_> = self.versions.iter().map(String::as_str).collect();
        let backup = match self.backup {
            "failing" => Tone::Bad,
            _ => Tone::Plain,
        };
        [
            Cell::plain(&self.namespace),
            Cell::plain(&self.name),
            ready,
            members,
            Cell::plain(&versions.join(",")),
            Cell::toned(self.backup, backup),
            self.upgrade_cell(),
            Cell::plain(&age_of(self.created.as_ref(), now)),
        ]
    }
}

pub fn list(rows: &[Row], now: Timestamp, colours: Colours) -> Lines {
    let header = [
        "NAMESPACE",
        "NAME",
        "READY",
        "MEMBERS",
        "VERSION",
        "BACKUP",
        "UPGRADE",
        "AGE",
    ];
    let cells: Vec<_> = rows.iter().map(|row| row.cells(now)).collect();
    lines(header, &cells, colours).into_iter().collect()
}

fn versions(status: &EtcdStatus) -> BTreeSet<String> {
    let upgrade = status.upgrade.iter();
    let members = upgrade.flat_map(|it| it.members.iter().flatten());
    members.filter_map(|it| it.version.clone()).collect()
}

/// Counts the ready members, or the ready pods if the status has no member list.
fn members_ready(status: &EtcdStatus) -> i64 {
    match &status.members {
        Some(members) => {
            let ready = members.iter().filter(|it| it.status == "Ready").count();
            i64::try_from(ready).unwrap_or(i64::MAX)
        }
        None => status.ready_replicas.map_or(0, |it| it.0),
    }
}

fn backup(etcd: &Etcd) -> &'static str {
    let store = etcd.spec.backup.store.as_ref();
    if store.and_then(|it| it.provider.as_ref()).is_none() {
        return "none";
    }
    let condition = etcd.status.as_ref();
    let condition = condition.and_then(|it| conditions::find(it, Kind::BackupReady));
    match condition.map(druid_api::Condition::truth) {
        Some(Truth::True) => "ready",
        Some(Truth::False) => "failing",
        Some(Truth::Unknown) | None => "unknown",
    }
}
