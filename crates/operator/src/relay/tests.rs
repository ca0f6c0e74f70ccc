//! Tests for `relay`.

use druid_sidecar_core::relay::{Action, Annotations, PREFIX, Responder};
use kube::api::PostParams;
use serde_json::json;

use super::*;
use crate::ops_task::tests::fixture::Fixture;

/// The relay to one ready member whose Lease is in a real API server. The test plays its sidecar.
struct Member {
    relay: Relay,
    channel: Channel,
    leases: Api<Lease>,
    _fixture: Fixture,
}

impl Member {
    async fn new(namespace: &str, marker: &str) -> Self {
        let fixture = Fixture::new(namespace).await;
        let lease = json!({
            "metadata": {
                "name": "prefix-main-0", "labels": owner_labels("main"), "annotations": { PREFIX: marker },
            },
            "spec": { "renewTime": RENEWED },
        });
        let (leases, lease) = (fixture.api(), serde_json::from_value(lease).unwrap());
        leases.create(&PostParams::default(), &lease).await.unwrap();
        let container = |name| {
            json!({
                "name": name, "image": "i", "imageID": "", "ready": true, "restartCount": 0,
                "state": { "running": {} },
            })
        };
        let pod = json!({
            "metadata": { "name": "main-0" },
            "status": {
                "conditions": [{ "type": "Ready", "status": "True" }],
                "containerStatuses": [container("etcd"), container(SIDECAR_CONTAINER)],
            },
        });
        let relay = Relay::open(&fixture.client, namespace, "main", Arc::new(SystemTimer));
        let relay = relay.await.unwrap();
        Self {
            channel: relay.channel(&serde_json::from_value(pod).unwrap()),
            relay,
            leases,
            _fixture: fixture,
        }
    }

    async fn annotations(&self) -> Annotations {
        let lease = self.leases.get("prefix-main-0").await.unwrap();
        lease.annotations().clone()
    }

    /// Responds to every request with 7, after `tamper` has changed the patch.
    async fn sidecar(&self, tamper: fn(&mut Value)) -> Result<u8, RelayError> {
        let mut responder = Responder::new(Nonce::new(wide_random_number()));
        loop {
            for (nonce, action) in responder.observe(&self.annotations().await, Duration::ZERO) {
                let mut patch = match action {
                    Action::Execute(_) => nonce.response_patch(&Response::Done(json!(7))),
                    Action::Respond(response) => nonce.response_patch(&response),
                    Action::Cancel | Action::Remove => continue,
                };
                tamper(&mut patch);
                self.channel.patch(patch).await?;
            }
            tokio::time::sleep(FIRST_POLL).await;
        }
    }

    async fn call(&self, call: Call, tamper: fn(&mut Value)) -> Result<u8, RelayError> {
        tokio::select! {
            result = self.channel.call(Operation::Etcd(call), Duration::ZERO) => result,
            failed = self.sidecar(tamper) => failed,
        }
    }
}

const RENEWED: &str = "2026-11-24T06:07:08.123456Z";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn reads_and_mutations_are_relayed_and_leave_no_annotation() {
    let member = Member::new("relay-calls", RENEWED).await;
    for call in [Call::Status, Call::Defragment] {
        assert_eq!(member.call(call, |_| {}).await, Ok(7));
        assert_eq!(member.annotations().await.len(), 1);
    }
    assert_eq!(member.relay.failure(), None);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn a_response_with_an_old_nonce_is_not_accepted_and_fails_the_observation() {
    let member = Member::new("relay-stale", RENEWED).await;
    let replay = |patch: &mut Value| {
        let old = Nonce::new(1).response_patch(&Response::Done(json!(7)));
        let old = old["metadata"]["annotations"].as_object().unwrap();
        let new = patch["metadata"]["annotations"].as_object_mut().unwrap();
        *new.values_mut().next().unwrap() = old.values().next().unwrap().clone();
    };
    let result = member.call(Call::Status, replay).await;
    assert!(
        matches!(result, Err(RelayError::NoResponse { .. })),
        "{result:?}"
    );
    assert!(member.relay.failure().is_some());
    assert_eq!(member.annotations().await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn a_lease_that_another_sidecar_renewed_is_not_written() {
    let member = Member::new("relay-foreign", "2026-11-24T06:06:58.000000Z").await;
    let result = member.call(Call::Status, |_| {}).await;
    assert!(
        matches!(result, Err(RelayError::Unsupported(_))),
        "{result:?}"
    );
    assert_eq!(member.relay.failure(), None);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn a_sidecar_without_a_recent_heartbeat_is_not_connected() {
    let member = Member::new("relay-cut-off", RENEWED).await;
    let after =
        |seconds| RENEWED.parse::<Timestamp>().unwrap() + jiff::SignedDuration::from_secs(seconds);
    assert!(member.channel.is_connected(after(10)));
    assert!(!member.channel.is_connected(after(60)));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn a_dropped_call_is_withdrawn() {
    let member = Member::new("relay-dropped", RENEWED).await;
    let has = async |count| while member.annotations().await.len() != count {};
    tokio::select! {
        result = member.channel.call::<u8>(Operation::Etcd(Call::Defragment), TRANSIT) => panic!("{result:?}"),
        () = has(2) => {}
    }
    tokio::time::timeout(TRANSIT, has(1)).await.unwrap();
}
