//! `kubectl druid tasks`.

use std::collections::BTreeSet;

use druid_api::{EtcdOpsTask, LastError, TaskResult, Time};
use druid_operator_core::ops_task::{Kind, Maintenance, Operation, State, Task};
use druid_util::lines::{Line, Lines};
use jiff::Timestamp;
use serde::Serialize;

use super::age::age_of;
use super::colour::{Colours, Tone};
use super::table::{Cell, lines};
use super::target::Key;

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct TaskRow {
    pub namespace: String,
    pub name: String,
    pub etcd: Option<String>,
    /// The field of `spec.config` that is set.
    pub kind: &'static str,
    /// `Pending`, `InProgress`, `Succeeded`, `Failed` or `Rejected`; `None` until an operator processes the task.
    pub state: Option<String>,
    /// The description of the last operation.
    pub says: String,
    pub created: Option<Time>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<LastError>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<TaskResult>,
    /// The config of a valid maintenance task.
    #[serde(skip)]
    pub maintenance: Option<Maintenance>,
    /// Whether the task is a restore or a recovery, which stop all members.
    #[serde(skip)]
    pub stops_cluster: bool,
}

impl TaskRow {
    /// Returns the rows, sorted by namespace and creation time.
    pub fn all<'a>(tasks: impl IntoIterator<Item = &'a EtcdOpsTask>) -> Vec<Self> {
        let mut tasks: Vec<_> = tasks.into_iter().collect();
        tasks.sort_by_cached_key(|it| {
            let created = it.metadata.creation_timestamp.as_ref().map(|it| it.0);
            (
                it.metadata.namespace.clone(),
                created,
                it.metadata.name.clone(),
            )
        });
        tasks.into_iter().map(Self::of).collect()
    }

    /// Keeps the rows of the given Etcds.
    pub fn about(rows: Vec<Self>, etcds: &BTreeSet<Key>) -> Vec<Self> {
        let ours = |row: &Self| {
            let etcd = row.etcd.clone().unwrap_or_default();
            etcds.contains(&(row.namespace.clone(), etcd))
        };
        rows.into_iter().filter(ours).collect()
    }

    pub fn of(object: &EtcdOpsTask) -> Self {
        let task = Task::of(object);
        let status = object.status.as_ref();
        let operation = status.and_then(|it| it.last_operation.as_ref());
        let created = object.metadata.creation_timestamp.as_ref();
        let maintenance = if let Ok(Operation {
            kind: Kind::Maintenance(it),
            ..
        }) = &task.wanted
        {
            Some(it.clone())
        } else {
            None
        };
        Self {
            kind: task.kind(),
            maintenance,
            stops_cluster: task.recovers,
            namespace: task.namespace,
            name: task.name,
            etcd: task.etcd,
            state: status.and_then(|it| it.state.clone()),
            says: operation.map_or_else(String::new, |it| it.description.clone()),
            created: created.map(|it| Time::seconds(it.0)),
            errors: status
                .and_then(|it| it.last_errors.clone())
                .unwrap_or_default(),
            result: status.and_then(|it| it.result.clone()),
        }
    }

    fn cells(&self, now: Timestamp) -> [Cell; 7] {
        let state = self.state.as_deref();
        let tone = match state.and_then(State::parse) {
            Some(State::Succeeded) => Tone::Good,
            Some(State::Failed | State::Rejected) => Tone::Bad,
            Some(State::Pending | State::InProgress) => Tone::Held,
            None => Tone::Plain,
        };
        [
            Cell::plain(&self.namespace),
            Cell::plain(&self.name),
            Cell::known(self.etcd.as_deref()),
            Cell::plain(self.kind),
            Cell::toned(state.unwrap_or("-"), tone),
            Cell::plain(&age_of(self.created.as_ref(), now)),
            Cell::plain(&self.says),
        ]
    }
}

pub fn tasks(rows: &[TaskRow], now: Timestamp, colours: Colours) -> Lines {
    if rows.is_empty() {
        return Lines::default();
    }
    let header = [
        "NAMESPACE",
        "NAME",
        "ETCD",
        "KIND",
        "STATE",
        "AGE",
        "MESSAGE",
    ];
    let cells: Vec<_> = rows.iter().map(|row| row.cells(now)).collect();
    lines(header, &cells, colours).into_iter().collect()
}

#[derive(Clone, Debug, Default)]
pub struct TaskChanges {
    known: Vec<TaskRow>,
}

impl TaskChanges {
    /// Returns a line for each task whose state or message changed since the last call.
    pub fn next(&mut self, rows: Vec<TaskRow>) -> Vec<Line> {
        let message = |row: &TaskRow| (row.state.clone(), row.says.clone());
        let news = rows.iter().filter(|row| {
            let mut known = self.known.iter();
            let before = known.find(|it| (&it.namespace, &it.name) == (&row.namespace, &row.name));
            before.map(message) != Some(message(row))
        });
        let line = |row: &TaskRow| {
            let state = row.state.as_deref().unwrap_or("-");
            Line::new(format_args!(
                "{}/{}: {} of {}: {state}: {}",
                row.namespace,
                row.name,
                row.kind,
                row.etcd.as_deref().unwrap_or("-"),
                row.says
            ))
        };
        let lines = news.map(line).collect();
        self.known = rows;
        lines
    }
}
