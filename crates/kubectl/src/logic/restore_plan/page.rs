//! The text output of the restore plan.

use std::fmt::Write as _;

use druid_api::Time;
use druid_upgrade::etcd::cluster::Answered;
use druid_util::lines::Lines;
use druid_util::quantity::format_bytes;
use jiff::Timestamp;

use super::{Deltas, Estimate, Plan, Restorability, Snapshot, Source};
use crate::logic::age::age_of;
use crate::logic::doctor::page::describe;

impl Plan {
    pub fn text(&self, now: Timestamp) -> Lines {
        let mut text = Lines::default();
        let mut line = |it: &str| text.add(it);
        line(&self.headline(now));
        line("");
        let mut fact = |name: &str, value: &str| line(&format!("  {name:<16}{value}"));
        let none = "none: spec.backup.store is not set";
        fact("store", self.store.as_deref().unwrap_or(none));
        fact("source", &self.source_of());
        let full = |it: &Option<Snapshot>| {
            it.as_ref()
                .map_or_else(|| "none".to_owned(), |it| it.describe(now))
        };
        fact("full", &describe(&self.full, full));
        fact("deltas", &describe(&self.deltas, |it| it.describe(now)));
        if let Some(hole) = &self.hole {
            let (from, to, next) = (hole.from, hole.to, &hole.next);
            fact(
                "gap",
                &format!(
                    "revisions {from} to {to} are missing; {next} and later snapshots are unusable"
                ),
            );
        }
        let revision = |it: &Option<i64>| it.map_or_else(|| "none".to_owned(), |it| it.to_string());
        fact("up to revision", &describe(&self.revision, revision));
        fact("total size", &describe(&self.size, |it| format_bytes(*it)));
        fact("duration", &describe(&self.estimate, Estimate::describe));
        fact(
            "current",
            &describe(&self.present_revision, |it| format!("revision {it}")),
        );
        fact("data loss", &self.lost(now));
        let tested = self.timeline.as_ref().zip(self.restored_size);
        let tested = tested.map(|(timeline, bytes)| {
            format!("timeline {timeline}, database of {}", format_bytes(bytes))
        });
        fact("test restore", tested.as_deref().unwrap_or("no result"));
        self.blockers.iter().for_each(|it| fact("blocker", it));
        self.warnings.iter().for_each(|it| fact("warning", it));
        for act in &self.commands {
            line("");
            match &act.command {
                Some(command) => {
                    line(&format!("{}:", act.say));
                    line(&format!("  {command}"));
                }
                None => line(&act.say),
            }
        }
        text
    }

    fn headline(&self, now: Timestamp) -> String {
        let (namespace, name) = (&self.namespace, &self.name);
        let ago = age_of(self.backed_up_at.as_ref(), now);
        match (self.verdict, &self.revision) {
            (Restorability::Restorable, Answered::Known(Some(revision))) => {
                format!(
                    "{namespace}/{name} can be restored up to revision {revision}, from {ago} ago"
                )
            }
            (Restorability::Action, _) if self.hole.is_none() && !self.blockers.is_empty() => {
                format!("{namespace}/{name} cannot be restored until the blockers below are fixed")
            }
            (Restorability::Action, Answered::Known(Some(revision))) => format!(
                "{namespace}/{name} can be restored only up to revision {revision}, from {ago} ago: snapshots are \
                 missing"
            ),
            (Restorability::Action, _) => {
                format!("{namespace}/{name} cannot be restored: there is no backup")
            }
            (Restorability::Unknown, Answered::Known(Some(revision))) => format!(
                "{namespace}/{name}: backups reach revision {revision}, from {ago} ago, but the store could not be \
                 checked"
            ),
            (Restorability::Restorable | Restorability::Unknown, _) => {
                format!("{namespace}/{name}: the state of the backup is unknown")
            }
        }
    }

    fn source_of(&self) -> String {
        let source = match self.source {
            Source::Sidecar => "store listing by the leader's sidecar",
            Source::Trial => {
                let (pod, why) = (self.tried_by.as_deref(), self.no_sidecar.as_deref());
                return format!(
                    "test restore by the sidecar of {}; no listing from the leader: {}",
                    pod.unwrap_or_default(),
                    why.unwrap_or_default()
                );
            }
            Source::Leases => "snapshot Leases",
            Source::Nothing => "none",
        };
        match &self.no_sidecar {
            Some(why) => format!("{source}; no sidecar report: {why}"),
            None => source.to_owned(),
        }
    }

    fn lost(&self, now: Timestamp) -> String {
        let ago = |at: &Time| format!("all writes of the last {}", age_of(Some(at), now));
        match (&self.revisions_lost, &self.backed_up_at) {
            (Answered::Known(0), _) => "nothing".to_owned(),
            (Answered::Known(1), _) => "1 revision".to_owned(),
            (Answered::Known(lost), _) => format!("{lost} revisions"),
            // No write is accepted during hibernation, so the age of the backup says nothing.
            (Answered::Unknown(_), _) if self.is_hibernated => {
                "unknown: the Etcd is hibernated, so no member reports its revision".to_owned()
            }
            (Answered::Unknown(why), Some(at)) => {
                format!("{}; number of revisions unknown: {why}", ago(at))
            }
            (Answered::Unknown(why), None) => format!("unknown: {why}"),
        }
    }
}

impl Snapshot {
    fn describe(&self, now: Timestamp) -> String {
        let ago = age_of(self.taken_at.as_ref(), now);
        let mut words = format!("revision {}, {ago} ago", self.revision);
        if let Some(size) = self.size {
            let _ = write!(words, ", {}", format_bytes(size));
        }
        if let Some(name) = &self.name {
            let _ = write!(words, ", {name}");
        }
        words
    }
}

impl Deltas {
    fn describe(&self, now: Timestamp) -> String {
        let Some(last) = &self.last else {
            return "none".to_owned();
        };
        let size = self
            .size
            .map(|it| format!(", {} in total", format_bytes(it)));
        let (count, size) = (self.count, size.unwrap_or_default());
        format!("{count}{size}; latest: {}", last.describe(now))
    }
}

impl Estimate {
    fn describe(&self) -> String {
        format!("about {} s ({})", self.seconds, self.basis)
    }
}
