//! Tests for `relay`.

use druid_upgrade::etcd::member::MemberId;

use super::*;
use crate::lease::{Heartbeat, heartbeat};

const NOW: Duration = Duration::ZERO;

fn apply(annotations: &mut Annotations, patch: &Value) {
    for (key, value) in patch["metadata"]["annotations"].as_object().unwrap() {
        match value.as_str() {
            Some(text) => annotations.insert(key.clone(), text.to_owned()),
            None => annotations.remove(key),
        };
    }
}

fn request(call: Call, confirmed: Option<u128>) -> Request {
    Request {
        operation: Operation::Etcd(call),
        timeout: Duration::from_secs(2),
        confirmed: confirmed.map(Nonce::new),
    }
}

fn removal(confirmed: Option<u128>) -> Request {
    request(Call::RemoveMember(MemberId(7)), confirmed)
}

/// A Lease with one exchange, and a sidecar process with the nonce 100.
struct Fixture {
    nonce: Nonce,
    lease: Annotations,
    sidecar: Responder,
}

impl Fixture {
    fn new(request: &Request) -> Self {
        let mut fixture = Self {
            nonce: Nonce::new(1),
            lease: Annotations::new(),
            sidecar: Responder::new(Nonce::new(100)),
        };
        fixture.write(request);
        fixture
    }

    fn write(&mut self, request: &Request) {
        apply(&mut self.lease, &self.nonce.request_patch(request));
    }

    fn respond(&mut self, response: &Response) {
        apply(&mut self.lease, &self.nonce.response_patch(response));
    }

    fn withdraw(&mut self) {
        apply(&mut self.lease, &self.nonce.removal_patch());
    }

    fn actions(&mut self, now: Duration) -> Vec<Action> {
        let actions = self.sidecar.observe(&self.lease, now);
        actions.into_iter().map(|(_, action)| action).collect()
    }

    fn assert_offers(&mut self) {
        let offer = Response::Offered(Nonce::new(100));
        assert_eq!(self.actions(NOW), [Action::Respond(offer.clone())]);
        self.respond(&offer);
    }

    fn assert_fails(&mut self, now: Duration, reason: &str) {
        let actions = self.actions(now);
        assert!(
            matches!(&actions[..], [Action::Respond(Response::Failed(why))] if why.contains(reason)),
            "{actions:?}"
        );
    }
}

#[test]
fn the_marker_matches_only_the_heartbeat_that_wrote_it() {
    let beat = Heartbeat {
        member: MemberId(1),
        cluster: 2,
        leads: false,
        peer_urls: Vec::new(),
    };
    let patch = heartbeat(&beat, "2026-11-24T06:07:08.123456789Z".parse().unwrap());
    let renewed = patch["spec"]["renewTime"].as_str().unwrap().parse().ok();
    let mut lease = Annotations::new();
    assert!(!is_supported(&lease, renewed));
    assert!(!is_supported(&lease, None));
    apply(&mut lease, &patch);
    assert!(is_supported(&lease, renewed));
    assert!(!is_supported(&lease, "2026-11-24T06:07:18Z".parse().ok()));
}

#[test]
fn a_read_is_executed_once_however_often_it_is_seen() {
    let status = request(Call::Status, None);
    let mut fixture = Fixture::new(&status);
    assert_eq!(fixture.actions(NOW), [Action::Execute(status)]);
    assert_eq!(fixture.actions(NOW), []);
    fixture.respond(&Response::Done(json!(1)));
    fixture.sidecar = Responder::new(Nonce::new(101));
    assert_eq!(fixture.actions(NOW), []);
    fixture.withdraw();
    assert_eq!(fixture.actions(NOW), [Action::Cancel]);
    assert!(fixture.sidecar.is_idle() && fixture.lease.is_empty());
}

#[test]
fn a_mutation_is_executed_once_and_only_after_its_confirmation() {
    let mut fixture = Fixture::new(&removal(None));
    fixture.assert_offers();
    assert_eq!(fixture.actions(NOW), []);
    fixture.write(&removal(Some(100)));
    let execute = Action::Execute(removal(Some(100)));
    assert_eq!(fixture.actions(TRANSIT), [execute]);
    assert_eq!(fixture.actions(TRANSIT), []);
}

#[test]
fn a_restarted_sidecar_does_not_execute_a_mutation_again() {
    let mut fixture = Fixture::new(&removal(None));
    fixture.assert_offers();
    fixture.write(&removal(Some(100)));
    fixture.sidecar = Responder::new(Nonce::new(101));
    fixture.assert_fails(NOW, "restarted");
}

#[test]
fn a_confirmation_for_another_process_executes_nothing() {
    let mut fixture = Fixture::new(&removal(None));
    fixture.assert_offers();
    fixture.write(&removal(Some(101)));
    fixture.assert_fails(NOW, "restarted");
}

#[test]
fn a_late_confirmation_executes_nothing() {
    let mut fixture = Fixture::new(&removal(None));
    fixture.assert_offers();
    fixture.write(&removal(Some(100)));
    fixture.assert_fails(TRANSIT + Duration::from_millis(1), "too late");
}

#[test]
fn a_withdrawn_mutation_is_not_executed_when_it_is_replayed() {
    let mut fixture = Fixture::new(&removal(None));
    fixture.assert_offers();
    fixture.withdraw();
    assert_eq!(fixture.actions(NOW), [Action::Cancel]);
    fixture.write(&removal(Some(100)));
    fixture.assert_fails(NOW, "unknown");
}

#[test]
fn the_request_of_a_dead_operator_is_removed_without_being_executed() {
    let mut fixture = Fixture::new(&removal(None));
    fixture.assert_offers();
    assert_eq!(fixture.actions(Duration::from_secs(32)), []);
    assert_eq!(fixture.actions(Duration::from_secs(33)), [Action::Remove]);
    assert_eq!(fixture.actions(Duration::from_secs(34)), []);
}

#[test]
fn a_response_without_a_request_is_removed() {
    let mut fixture = Fixture::new(&request(Call::Status, None));
    fixture.withdraw();
    fixture.respond(&Response::Done(json!(1)));
    assert_eq!(fixture.actions(NOW), [Action::Remove]);
}

#[test]
fn a_replayed_response_is_ignored() {
    let (old, new) = (Nonce::new(1), Nonce::new(2));
    let mut lease = Annotations::new();
    apply(&mut lease, &old.response_patch(&Response::Done(json!(1))));
    assert_eq!(old.response(&lease), Some(Response::Done(json!(1))));
    assert_eq!(new.response(&lease), None);
    lease.insert(new.key(RESPONSE), lease[&old.key(RESPONSE)].clone());
    assert_eq!(new.response(&lease), None);
}

#[test]
fn a_call_outside_the_allow_list_fails() {
    let mut fixture = Fixture::new(&request(Call::ReadProbe, None));
    for text in fixture.lease.values_mut() {
        *text = text.replace(r#""readProbe""#, r#"{"get":"/registry/secrets"}"#);
    }
    fixture.assert_fails(NOW, "does not know");
}

#[test]
fn a_long_read_is_confirmed_first() {
    let mut hash = request(Call::Hash(1), None);
    hash.timeout = Duration::from_secs(30);
    Fixture::new(&hash).assert_offers();
}

#[test]
fn the_number_of_open_requests_is_limited() {
    let mut lease = Annotations::new();
    for nonce in (0..40).map(Nonce::new) {
        apply(&mut lease, &nonce.request_patch(&request(Call::Auth, None)));
    }
    let actions = Responder::new(Nonce::new(100)).observe(&lease, NOW);
    let executed = actions
        .iter()
        .filter(|it| matches!(it.1, Action::Execute(_)));
    assert_eq!((executed.count(), actions.len()), (32, 40));
}

#[test]
fn a_long_chain_is_shortened_and_any_other_oversized_response_fails() {
    let delta = |number: u64| {
        json!({
            "snapName": format!("Incr-{0}-{0}-1795359846.gz", 1_000_000_000 + number),
            "startRevision": 1_000_000_000 + number, "lastRevision": 1_000_000_000 + number,
            "createdOn": "2026-11-22T15:04:06Z", "sizeBytes": 100_000_000, "sha256": "a".repeat(64),
        })
    };
    let deltas: Vec<_> = (0..5000).map(delta).collect();
    let body = json!({ "fullSnapshot": delta(0), "deltaSnapshots": deltas }).to_string();
    let relayed = |request: SidecarRequest| {
        let mut fixture = Fixture::new(&removal(None));
        fixture.respond(&Response::Done(json!(request.reply(200, body.as_bytes()))));
        fixture.nonce.response(&fixture.lease).unwrap()
    };
    let Response::Done(reply) = relayed(SidecarRequest::LatestSnapshots) else {
        panic!("the chain does not fit");
    };
    let chain: Value = serde_json::from_str(reply["body"].as_str().unwrap()).unwrap();
    assert_eq!(chain["fullSnapshot"], delta(0));
    assert_eq!(chain["deltaSnapshots"][399]["lastRevision"], 1_000_000_399);
    assert!(chain["deltaSnapshots"][400].is_null());
    let config = relayed(SidecarRequest::MountedConfig);
    assert!(matches!(config, Response::Failed(why) if why.contains("limit")));
}
