//! A watch on one member: an ordered stream of batches.
//!
//! etcd can split a large response into fragments of about 2 MB, but needs quadratic time in the number of events to do
//! so: minutes for one deletion of 200,000 keys. Without fragments, a backlog of 1,000 revisions can be a message of a
//! gigabyte. A watch therefore changes its [`Delivery`] after a message was too large, until it has caught up.

use std::time::Duration;

use tokio::sync::mpsc;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Response, Streaming};

use super::error::{Error, Kind};
use super::{Client, Keys, Kv, pb};

/// The time that etcd needs to build a fragment is quadratic in its number of events.
const MAX_FRAGMENT_EVENTS: usize = 4000;

/// How etcd sends a response, in the order in which a watch tries them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    Whole,
    /// For a backlog of large values.
    Fragments,
    /// For a mass deletion.
    LargeWhole,
    SlowFragments,
}

impl Delivery {
    /// Returns `None` for fragments.
    fn max_message_bytes(self) -> Option<usize> {
        match self {
            Self::Whole => Some(16 << 20),
            Self::LargeWhole => Some(64 << 20),
            Self::Fragments | Self::SlowFragments => None,
        }
    }

    fn next(self) -> Self {
        match self {
            Self::Whole => Self::Fragments,
            Self::Fragments => Self::LargeWhole,
            Self::LargeWhole | Self::SlowFragments => Self::SlowFragments,
        }
    }
}

/// An open watch, which is closed on drop.
#[derive(Debug)]
pub struct Watch {
    client: Client,
    requests: mpsc::Sender<pb::WatchRequest>,
    answers: Streaming<pb::WatchResponse>,
    /// The events of a revision that may continue in the next message.
    begun: Vec<Event>,
    prefix: Vec<u8>,
    /// The first revision that was not returned.
    next_revision: i64,
    delivery: Delivery,
    needed: Delivery,
    /// The member's revision when the watch was opened.
    pub opened_at: i64,
}

/// The events of one response. A batch without events is a progress notification: all events up to its revision have
/// been delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The member's store revision when it sent the batch.
    pub revision: i64,
    /// Ordered by revision.
    pub events: Vec<Event>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A key was written.
    Put(Kv),
    /// A key was deleted, at `mod_revision`.
    Delete { key: Vec<u8>, mod_revision: i64 },
}

impl Event {
    pub fn key(&self) -> &[u8] {
        match self {
            Self::Put(kv) => &kv.key,
            Self::Delete { key, .. } => key,
        }
    }

    pub fn mod_revision(&self) -> i64 {
        match self {
            Self::Put(kv) => kv.mod_revision,
            Self::Delete { mod_revision, .. } => *mod_revision,
        }
    }
}

impl Watch {
    pub(super) async fn open(
        client: &Client,
        prefix: &[u8],
        start_revision: i64,
        delivery: Delivery,
        deadline: Duration,
    ) -> Result<Self, Error> {
        let create = || Self::create(client, prefix, start_revision, delivery, deadline);
        client.retry_with_login(deadline, create).await
    }

    async fn create(
        client: &Client,
        prefix: &[u8],
        start_revision: i64,
        delivery: Delivery,
        deadline: Duration,
    ) -> Result<Self, Error> {
        let (requests, stream) = mpsc::channel(16);
        let (key, range_end) = Keys::Prefix(prefix).bounds();
        let create = pb::WatchCreateRequest {
            key,
            range_end,
            start_revision,
            progress_notify: true,
            fragment: delivery.max_message_bytes().is_none(),
        };
        // etcd sends its headers with the first response, so the first request must already be queued.
        let create = pb::watch_request::RequestUnion::CreateRequest(create);
        let queued = requests
            .send(pb::WatchRequest {
                request_union: Some(create),
            })
            .await;
        let closed = |_| client.error("Watch", Kind::Unavailable("closed".to_owned()));
        queued.map_err(closed)?;
        let mut request = Request::new(ReceiverStream::new(stream));
        request
            .metadata_mut()
            .insert("hasleader", MetadataValue::from_static("true"));
        let mut stub = client
            .watcher()
            .max_decoding_message_size(delivery.max_message_bytes().unwrap_or(usize::MAX));
        let opening = async {
            let mut answers = stub.watch(request).await?.into_inner();
            let first = answers.message().await?;
            Ok(Response::new((answers, first)))
        };
        let (answers, first) = client.call("Watch", deadline, opening).await?;
        let opened_at = super::revision(first.as_ref().and_then(|it| it.header));
        let watch = Self {
            client: client.clone(),
            requests,
            answers,
            begun: Vec::new(),
            prefix: prefix.to_vec(),
            next_revision: if start_revision > 0 {
                start_revision
            } else {
                opened_at + 1
            },
            delivery,
            needed: delivery,
            opened_at,
        };
        match first {
            Some(first) if first.created && !first.canceled => Ok(watch),
            Some(first) => Err(watch.canceled(&first)),
            None => Err(client.error("Watch", Kind::Unavailable("closed".to_owned()))),
        }
    }

    /// Returns the next batch. Every error ends the watch except [`Kind::DeadlineExceeded`], after which no events are
    /// lost.
    ///
    /// A batch always ends on a revision boundary, so callers never see part of a transaction.
    pub async fn next(&mut self, deadline: Duration) -> Result<Batch, Error> {
        loop {
            if self.needed != self.delivery {
                *self = Self::open(
                    &self.client,
                    &self.prefix,
                    self.next_revision,
                    self.needed,
                    deadline,
                )
                .await?;
            }
            let answer = self.message(deadline).await;
            let is_unsuitable = match &answer {
                Ok(it) => {
                    self.delivery == Delivery::Fragments
                        && it.fragment
                        && it.events.len() > MAX_FRAGMENT_EVENTS
                }
                Err(it) => matches!(it.kind, Kind::Other { code, .. } if code == Code::OutOfRange),
            };
            if is_unsuitable && self.delivery.next() != self.delivery {
                self.needed = self.delivery.next();
                continue;
            }
            let answer = answer?;
            let mut events = std::mem::take(&mut self.begun);
            events.extend(answer.events.into_iter().filter_map(event));
            if answer.fragment {
                let last = events.last().map(Event::mod_revision);
                let whole = events.partition_point(|it| Some(it.mod_revision()) < last);
                self.begun = events.split_off(whole);
                if events.is_empty() {
                    continue;
                }
            }
            let revision = super::revision(answer.header);
            if let Some(last) = events.last().map(Event::mod_revision) {
                self.next_revision = last + 1;
                if last >= revision {
                    self.needed = Delivery::Whole;
                }
            }
            return Ok(Batch { revision, events });
        }
    }

    async fn message(&mut self, deadline: Duration) -> Result<pb::WatchResponse, Error> {
        let message = async { self.answers.message().await.map(Response::new) };
        let answer = self.client.call("Watch", deadline, message).await?;
        let Some(answer) = answer else {
            return Err(self
                .client
                .error("Watch", Kind::Unavailable("closed".to_owned())));
        };
        if answer.canceled {
            return Err(self.canceled(&answer));
        }
        Ok(answer)
    }

    /// Requests a progress notification, which arrives as a batch without events.
    pub async fn progress(&self) -> Result<(), Error> {
        let progress =
            pb::watch_request::RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        self.requests
            .send(pb::WatchRequest {
                request_union: Some(progress),
            })
            .await
            .map_err(|_| {
                self.client
                    .error("Watch", Kind::Unavailable("closed".to_owned()))
            })
    }

    fn canceled(&self, answer: &pb::WatchResponse) -> Error {
        let kind = if answer.compact_revision > 0 {
            Kind::Compacted(Some(answer.compact_revision))
        } else if answer.cancel_reason.contains("no leader") {
            Kind::NoLeader
        } else if DENIED.iter().any(|it| answer.cancel_reason.contains(it)) {
            Kind::PermissionDenied(answer.cancel_reason.clone())
        } else {
            Kind::Refused(format!("watch canceled: {}", answer.cancel_reason))
        };
        self.client.error("Watch", kind)
    }
}

/// etcd's reasons for canceling an unauthenticated watch. 3.4 always reports the first.
const DENIED: [&str; 4] = [
    "permission denied",
    "invalid auth token",
    "user name is empty",
    "revision of auth store is old",
];

fn event(event: pb::Event) -> Option<Event> {
    let deleted = event.r#type() == pb::event::EventType::Delete;
    let kv = event.kv?;
    Some(if deleted {
        Event::Delete {
            key: kv.key,
            mod_revision: kv.mod_revision,
        }
    } else {
        Event::Put(Kv::from(kv))
    })
}
