//! Machine-readable watch output: one document per change.

use std::collections::BTreeMap;

use serde::Serialize;

use super::progress::Progress;
use super::reconciliation::Reconciliation;
use super::target::Key;
use super::tasks::TaskRow;

pub trait NamedRow: PartialEq {
    fn key(&self) -> Key;

    /// Returns whether the row has no change worth printing.
    fn is_same(&self, before: &Self) -> bool {
        self == before
    }
}

impl NamedRow for Progress {
    fn key(&self) -> Key {
        (self.namespace.clone(), self.name.clone())
    }
}

impl NamedRow for TaskRow {
    fn key(&self) -> Key {
        (self.namespace.clone(), self.name.clone())
    }
}

impl NamedRow for Reconciliation {
    fn key(&self) -> Key {
        (self.namespace.clone(), self.name.clone())
    }

    /// Ignores the elapsed time.
    fn is_same(&self, before: &Self) -> bool {
        let mut then = self.clone();
        then.seconds = before.seconds;
        then == *before
    }
}

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Document<T> {
    Now(T),
    Gone {
        namespace: String,
        name: String,
        /// Always true.
        deleted: bool,
    },
}

/// Turns successive observations into changes.
#[derive(Clone, Debug)]
pub struct Documents<T> {
    known: BTreeMap<Key, T>,
}

impl<T> Default for Documents<T> {
    fn default() -> Self {
        let known = BTreeMap::new();
        Self { known }
    }
}

impl<T: NamedRow + Clone> Documents<T> {
    /// Returns the changed rows in order, followed by the deleted rows.
    pub fn next(&mut self, rows: &[T]) -> Vec<Document<T>> {
        let is_new = |it: &&T| {
            let before = self.known.get(&it.key());
            !before.is_some_and(|before| it.is_same(before))
        };
        let new = rows.iter().filter(is_new);
        let mut all: Vec<_> = new.cloned().map(Document::Now).collect();
        let now: BTreeMap<_, _> = rows.iter().map(|it| (it.key(), it.clone())).collect();
        let gone = self.known.keys().filter(|it| !now.contains_key(it));
        all.extend(gone.cloned().map(|(namespace, name)| Document::Gone {
            namespace,
            name,
            deleted: true,
        }));
        self.known = now;
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logic::ReconciliationState;

    #[test]
    fn document_reports_additions_and_removals() {
        let key = |name: &str| ("shoot".to_owned(), name.to_owned());
        let (mut a, b) = (
            Reconciliation::triggered(&key("a")),
            Reconciliation::triggered(&key("b")),
        );
        let mut documents = Documents::default();
        let mut next = |rows: &[Reconciliation]| documents.next(rows);
        assert_eq!(next(&[a.clone(), b.clone()]).len(), 2);
        a.observed(&ReconciliationState::Asked, 1);
        assert_eq!(next(&[a.clone(), b.clone()]), [Document::Now(a.clone())]);
        a.observed(&ReconciliationState::Asked, 2);
        assert_eq!(next(&[a.clone(), b]), [], "time alone is no news");
        a.observed(&ReconciliationState::Done, 3);
        let gone = Document::Gone {
            namespace: "shoot".to_owned(),
            name: "b".to_owned(),
            deleted: true,
        };
        let reported = next(&[a.clone()]);
        assert_eq!(reported, [Document::Now(a), gone]);
        let json = serde_json::to_string(&reported[1]).unwrap();
        assert_eq!(json, r#"{"namespace":"shoot","name":"b","deleted":true}"#);
    }
}
