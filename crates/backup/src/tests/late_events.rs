//! An event that has waited in the watch is marked as late.

use std::io::Seek as _;

use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

use super::*;
use crate::capture::{Capture, CaptureEvent, Command, Options};

/// Longer than an event may wait without a mark.
const STALL: Duration = Duration::from_millis(1200);

struct Watched {
    cluster: Cluster,
    etcd: Client,
    capture: Capture,
    events: mpsc::Receiver<(u64, CaptureEvent)>,
    _directory: TempDir,
}

impl Watched {
    /// Returns with a watch that is open from revision 2, and on hold.
    async fn start() -> Self {
        let cluster = Cluster::start(&[Release::V3_5_27]);
        let etcd = Client::new(cluster.endpoints().parse().unwrap(), None).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let options = Options {
            directory: directory.path().to_owned(),
            packing: Packing::Plain,
            origin: None,
            data_dir: None,
        };

        let (sender, events) = mpsc::channel(1);
        let capture = Capture::start(options, always(&etcd), 1, sender);
        capture.send(Command::Open(Revision::FIRST.next(), None));
        capture.hold().await.unwrap();
        Self {
            cluster,
            etcd,
            capture,
            events,
            _directory: directory,
        }
    }

    async fn next_event(&mut self) -> CaptureEvent {
        let received = timeout(TIMEOUT, self.events.recv()).await;
        received.unwrap().unwrap().1
    }

    /// Seals the spool once it has reached `last`, and returns whether each of its events is late.
    async fn late_marks(&mut self, last: i64) -> Vec<bool> {
        let sealed = loop {
            let event = self.next_event().await;
            if let CaptureEvent::Sealed(Some(sealed)) = event {
                break sealed;
            }
            if let CaptureEvent::Spooled(spool) = event
                && spool.to.get() == last
            {
                self.capture.send(Command::Seal(Some(spool.start)));
            }
        };

        let mut bytes = Vec::new();
        let mut file = sealed.file.as_ref();
        file.rewind().unwrap();
        file.read_to_end(&mut bytes).unwrap();

        let mut decoder = Decoder::new(Decoder::LIMIT);
        decoder.feed(&bytes);
        let mut marks = Vec::new();
        while let Some(event) = decoder.next_event().unwrap() {
            marks.push(event.is_late);
        }
        marks
    }
}

#[tokio::test]
async fn held_event_is_late_although_etcd_has_stopped() {
    let mut watched = Watched::start().await;
    let revision = put(&watched.etcd, "last", "1").await;
    sleep(STALL).await;

    watched.cluster.nodes[0].kill();
    watched.capture.send(Command::Release);

    assert_eq!(watched.late_marks(revision).await, [true]);
}

#[tokio::test]
async fn event_is_late_only_if_it_has_waited_for_the_capture() {
    let mut watched = Watched::start().await;

    // The channel holds only one of the two responses, so the capture stalls.
    watched.capture.send(Command::Release);
    watched.capture.send(Command::Seal(None));
    watched.capture.send(Command::Seal(None));
    let revision = put(&watched.etcd, "waiting", "1").await;
    sleep(STALL).await;
    assert_eq!(watched.late_marks(revision).await, [true]);

    let revision = put(&watched.etcd, "timely", "1").await;
    assert_eq!(watched.late_marks(revision).await, [false]);
}
