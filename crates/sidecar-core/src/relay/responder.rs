//! The sidecar's side of the relay: which request is executed, and when.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Annotations, Nonce, REQUEST, RESPONSE, Request, Response, TRANSIT};

/// Further requests fail while this many exchanges are open.
const MAX_EXCHANGES: usize = 32;
/// An exchange that outlives its timeout by this much was abandoned by its caller.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);

/// What the sidecar does next for one exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Execute the request and write its response.
    Execute(Request),
    /// Write this response.
    Respond(Response),
    /// Stop any work: the caller has removed the request.
    Cancel,
    /// Stop any work and remove the annotations: no caller is waiting.
    Remove,
}

/// The exchanges that one sidecar process has seen in its Lease.
#[derive(Clone, Debug)]
pub struct Responder {
    process: Nonce,
    exchanges: BTreeMap<Nonce, Exchange>,
}

#[derive(Clone, Copy, Debug)]
struct Exchange {
    /// When this process first saw it.
    seen: Duration,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Offered,
    /// It is executing or answered, and is never executed again.
    Handled,
    Removed,
}

impl Responder {
    /// `process` is random, and different after each restart.
    pub fn new(process: Nonce) -> Self {
        Self {
            process,
            exchanges: BTreeMap::new(),
        }
    }

    /// Whether no exchange is open. Otherwise [`Self::observe`] is also due as time passes.
    pub fn is_idle(&self) -> bool {
        self.exchanges.is_empty()
    }

    /// Takes the newest annotations of the Lease. `now` is read from a monotonic clock.
    pub fn observe(&mut self, annotations: &Annotations, now: Duration) -> Vec<(Nonce, Action)> {
        let mut present = BTreeMap::new();
        for (key, value) in annotations {
            if let Some(nonce) = key.strip_prefix(REQUEST) {
                present.insert(Nonce(nonce.to_owned()), Some(value.as_str()));
            } else if let Some(nonce) = key.strip_prefix(RESPONSE) {
                present.entry(Nonce(nonce.to_owned())).or_insert(None);
            }
        }
        let gone = self
            .exchanges
            .extract_if(.., |it, _| !present.contains_key(it));
        let mut actions: Vec<_> = gone.map(|(nonce, _)| (nonce, Action::Cancel)).collect();
        for (nonce, request) in present {
            let known = self.exchanges.get(&nonce).copied();
            let seen = known.map_or(now, |it| it.seen);
            let (stage, action) = match request {
                Some(text) => self.next(
                    known.map(|it| it.stage),
                    serde_json::from_str(text).ok(),
                    nonce.response(annotations).as_ref(),
                    now.saturating_sub(seen),
                ),
                // The response was written after its request had been withdrawn.
                None => remove(known.map(|it| it.stage)),
            };
            actions.extend(action.map(|it| (nonce.clone(), it)));
            self.exchanges.insert(nonce, Exchange { seen, stage });
        }
        actions
    }

    fn next(
        &self,
        stage: Option<Stage>,
        request: Option<Request>,
        response: Option<&Response>,
        age: Duration,
    ) -> (Stage, Option<Action>) {
        let timeout = request.as_ref().map_or(Duration::ZERO, |it| it.timeout);
        if age > timeout.saturating_add(ABANDONED_AFTER) {
            return remove(stage);
        }
        if let Some(stage @ (Stage::Handled | Stage::Removed)) = stage {
            return (stage, None);
        }
        if let Some(Response::Done(_) | Response::Failed(_)) = response {
            return (Stage::Handled, None);
        }
        let Some(request) = request else {
            return fail("the sidecar does not know this request; update its image");
        };
        match (stage, &request.confirmed) {
            (Some(_), None) => (Stage::Offered, None),
            (Some(_), Some(process)) if *process == self.process && age <= TRANSIT => {
                (Stage::Handled, Some(Action::Execute(request)))
            }
            (Some(_), Some(process)) if *process == self.process => {
                fail("the confirmation arrived too late, so the request was not executed")
            }
            (_, Some(_)) => fail("the sidecar restarted, so the outcome of the request is unknown"),
            (None, None) if self.exchanges.len() >= MAX_EXCHANGES => {
                fail("the sidecar has too many open requests")
            }
            (None, None) if request.needs_confirmation() => {
                let offer = Response::Offered(self.process.clone());
                (Stage::Offered, Some(Action::Respond(offer)))
            }
            (None, None) => (Stage::Handled, Some(Action::Execute(request))),
        }
    }
}

fn fail(why: &str) -> (Stage, Option<Action>) {
    let response = Response::Failed(why.to_owned());
    (Stage::Handled, Some(Action::Respond(response)))
}

fn remove(stage: Option<Stage>) -> (Stage, Option<Action>) {
    let action = (stage != Some(Stage::Removed)).then_some(Action::Remove);
    (Stage::Removed, action)
}
