//! Tests leader election against a real API server.

use std::time::Duration;

use serde_json::json;

use super::*;
use test_support::cluster::Cluster;
use test_support::kube_api;

const TERMS: Terms = Terms {
    lease: SignedDuration::from_secs(3),
    deadline: SignedDuration::from_secs(2),
    retry: SignedDuration::from_millis(200),
};
const TIMEOUT: Duration = Duration::from_secs(20);

struct One {
    election: Election,
    stop: watch::Sender<bool>,
}

async fn one(cluster: &Cluster, lease: &str, me: &str) -> One {
    let api = Api::namespaced(kube_api::client(cluster).await, "default");
    let (stop, stopped) = watch::channel(false);
    let election = start(api, lease.to_owned(), me.to_owned(), TERMS, stopped);
    One { election, stop }
}

impl One {
    fn leads(&self) -> bool {
        *self.election.leads.borrow()
    }

    async fn until_it_leads(&mut self) -> Duration {
        let began = Instant::now();
        let leads = self.election.leads.wait_for(|it| *it);
        tokio::time::timeout(TIMEOUT, leads).await.unwrap().unwrap();
        began.elapsed()
    }

    async fn ended(self) -> ElectionEnd {
        tokio::time::timeout(TIMEOUT, self.election.task)
            .await
            .unwrap()
            .unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn leader_stops_after_losing_its_lease() {
    let cluster = Cluster::shared();
    let mut a = one(&cluster, "taken", "a").await;
    a.until_it_leads().await;
    let api = Api::<Lease>::namespaced(kube_api::client(&cluster).await, "default");
    let other = kube::api::Patch::Merge(json!({"spec": {"holderIdentity": "x"}}));
    api.patch("taken", &kube::api::PatchParams::default(), &other)
        .await
        .unwrap();
    assert_eq!(a.ended().await, ElectionEnd::Lost);
    let spec = api.get("taken").await.unwrap().spec.unwrap();
    assert_eq!(spec.holder_identity.as_deref(), Some("x"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn disconnected_leader_stops_before_its_lease_expires() {
    let cluster = Cluster::start();
    let mut a = one(&cluster, "lost", "a").await;
    a.until_it_leads().await;
    let began = Instant::now();
    drop(cluster);
    assert_eq!(a.ended().await, ElectionEnd::Lost);
    let took = began.elapsed();
    assert!(took < Duration::from_secs(8), "{took:?}");
}

mod timing {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "tools: an API server"]
    async fn leadership_moves_when_the_leader_exits() {
        let cluster = Cluster::shared();
        let mut a = one(&cluster, "handed-over", "a").await;
        a.until_it_leads().await;
        let mut b = one(&cluster, "handed-over", "b").await;
        // Wait longer than the lease duration to verify that the Lease is renewed.
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert!(a.leads() && !b.leads() && !a.election.task.is_finished());
        a.stop.send_replace(true);
        assert_eq!(a.ended().await, ElectionEnd::Stopped);
        // The Lease was released, so the successor does not wait for it to expire.
        assert!(b.until_it_leads().await < Duration::from_millis(2500));
    }

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "tools: an API server"]
    async fn lease_of_a_killed_leader_is_acquired_after_expiry() {
        let cluster = Cluster::shared();
        let mut a = one(&cluster, "killed", "a").await;
        a.until_it_leads().await;
        let mut b = one(&cluster, "killed", "b").await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        a.election.task.abort();
        assert!(b.until_it_leads().await > Duration::from_secs(2));
        let api = Api::<Lease>::namespaced(kube_api::client(&cluster).await, "default");
        let spec = api.get("killed").await.unwrap().spec.unwrap();
        assert_eq!(spec.holder_identity.as_deref(), Some("b"));
        assert_eq!(spec.lease_transitions, Some(1));
    }
}
