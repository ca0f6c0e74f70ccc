//! Process events in order, for the report's timeline and restart counts.

use std::sync::{Arc, Mutex};

use druid_common::clock;
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::version::Version;
use jiff::Timestamp;

use super::lock;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Event {
    pub(crate) at: Timestamp,
    pub(crate) what: EventKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EventKind {
    Started {
        member: MemberName,
        version: Version,
        incarnation: u64,
        pid: u32,
        cause: Cause,
    },
    /// The lab stopped a process.
    Stopped {
        member: MemberName,
        version: Version,
        /// A description of the exit status.
        how: String,
    },
    /// A process exited on its own or was killed by a fault.
    Exited {
        member: MemberName,
        version: Version,
        /// A description of the exit status.
        how: String,
        /// The last relevant log line.
        last_words: String,
    },
    /// The next requested restart uses this version.
    TemplateSet { version: Version },
}

/// Why a process was started. Only `Demanded` is a requested restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The lab was created.
    Created,
    /// A restart was requested.
    Demanded,
    /// The previous process exited unexpectedly.
    Recovery,
    /// The member was stopped for a fault, which has now been injected or has ended.
    Fault,
}

/// The event log, shared by all supervisors.
#[derive(Clone, Debug, Default)]
pub(crate) struct Events(Arc<Mutex<Vec<Event>>>);

impl Events {
    pub(crate) fn push(&self, what: EventKind) {
        let at = clock::now();
        lock(&self.0).push(Event { at, what });
    }

    pub(crate) fn all(&self) -> Vec<Event> {
        lock(&self.0).clone()
    }
}
