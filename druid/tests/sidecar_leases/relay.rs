//! The sidecar's side of the relay, with real etcd. The test plays the operator.

use std::fs;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use druid_etcd_format::call::Call;
use druid_sidecar_core::relay::{
    Annotations, Nonce, Operation, Request, Response, SidecarRequest, is_supported,
};
use druid_upgrade::etcd::member::MemberId;
use druid_upgrade::etcd::version::Minor;
use serde_json::{Value, json};

use super::{FLAGS, Namespace, kubeconfig, leads, three_with_one_store};
use test_support::etcd::Release::V3_5_27;
use test_support::sidecar::Pod;
use test_support::sidecar::backed::{await_based, put, with_store};
use test_support::wait::until;

/// The Lease of one member.
struct Lease<'a>(&'a Namespace, &'a str);

impl Lease<'_> {
    fn read(&self) -> Value {
        self.0.leases().remove(self.1).unwrap()
    }

    fn annotations(&self) -> Annotations {
        serde_json::from_value(self.read()["metadata"]["annotations"].take()).unwrap_or_default()
    }

    fn patch(&self, patch: &Value) {
        let (namespace, patch) = (self.0.name, patch.to_string());
        let line = [
            "patch",
            "lease",
            self.1,
            "-n",
            namespace,
            "--type=merge",
            "-p",
            &patch,
        ];
        self.0.cluster.kubectl(&line);
    }

    fn await_support(&self) {
        until("the heartbeat has the marker", || {
            let mut lease = self.read();
            let annotations = serde_json::from_value(lease["metadata"]["annotations"].take());
            let renewed = serde_json::from_value(lease["spec"]["renewTime"].take()).unwrap();
            is_supported(&annotations.unwrap_or_default(), renewed)
        });
    }

    /// Writes a request and waits for a response that is new.
    fn send(&self, nonce: &Nonce, request: &Request) -> Response {
        self.patch(&nonce.request_patch(request));
        let began = Instant::now();
        loop {
            match nonce.response(&self.annotations()) {
                Some(Response::Offered(_)) if request.confirmed.is_some() => {}
                Some(response) => return response,
                None => {}
            }
            assert!(began.elapsed() < Duration::from_secs(30), "{request:?}");
        }
    }

    fn exchange(&self, operation: Operation) -> Value {
        static EXCHANGES: AtomicU64 = AtomicU64::new(1000);
        let nonce = Nonce::new(EXCHANGES.fetch_add(1, Ordering::Relaxed).into());
        let mut request = request(operation);
        let mut response = self.send(&nonce, &request);
        if let Response::Offered(process) = response {
            request.confirmed = Some(process);
            response = self.send(&nonce, &request);
        }
        self.patch(&nonce.removal_patch());
        let Response::Done(result) = response else {
            panic!("{request:?}: {response:?}");
        };
        assert!(!result.to_string().contains("user-secret"), "{result}");
        result
    }

    fn call(&self, call: Call) -> Value {
        let mut result = self.exchange(Operation::Etcd(call));
        assert!(result.get("Ok").is_some(), "{call:?}: {result}");
        result["Ok"].take()
    }

    fn get(&self, request: SidecarRequest) -> String {
        let reply = self.exchange(Operation::Sidecar(request));
        assert_eq!(reply["status"], 200, "{reply}");
        reply["body"].as_str().unwrap().to_owned()
    }

    fn id(&self) -> MemberId {
        let mut status = self.call(Call::Status);
        serde_json::from_value(status["status"]["status"]["id"].take()).unwrap()
    }
}

fn request(operation: Operation) -> Request {
    Request {
        operation,
        timeout: Duration::from_secs(10),
        confirmed: None,
    }
}

#[test]
fn every_kind_of_call_works_through_the_lease() {
    let namespace = Namespace::new("relay");
    let mut pods = three_with_one_store(&namespace);
    let all = ["a-0", "a-1", "a-2", "a-full-snap", "a-delta-snap"];
    namespace.make(&all);
    pods.members.iter_mut().for_each(Pod::start_server);
    pods.members.iter_mut().for_each(Pod::start_etcd);
    pods.members.iter().for_each(Pod::await_ready);
    let first = leads(&pods);
    let [leader, heir, third] = [0, 1, 2].map(|it| Lease(&namespace, all[(first + it) % 3]));
    leader.await_support();
    put(&pods.members[first], "user-secret", "user-secret");

    let written = leader.call(Call::WriteProbe)["revision"].as_i64().unwrap();
    assert_eq!(heir.call(Call::ReadProbe)["probe"]["written"], written);
    assert_eq!(
        leader.call(Call::Hash(written)),
        heir.call(Call::Hash(written))
    );
    assert_eq!(leader.call(Call::Auth)["switch"], "off");
    // etcd validates the downgrade target against the cluster version. A new cluster can be ready while that is
    // still unset or 3.0, until the leader has fetched the version of every member.
    until("the cluster version is 3.5", || {
        leader.call(Call::Status)["status"]["status"]["cluster_version"] == "3.5"
    });
    let job = leader.call(Call::DowngradeJob(Minor::new(3, 5)));
    assert_eq!(job["switch"], "off");
    assert!(leader.call(Call::RaftSnapshots)["count"].is_u64());
    assert!(leader.call(Call::Compactions)["compactions"].is_object());

    leader.get(SidecarRequest::Health);
    leader.get(SidecarRequest::MemberFiles);
    assert!(
        leader
            .get(SidecarRequest::MountedConfig)
            .contains("initial-cluster")
    );
    let full = leader.get(SidecarRequest::FullSnapshot { is_final: false });
    let full: Value = serde_json::from_str(&full).unwrap();
    let name = full["snapName"].as_str().unwrap();
    let verified = leader.get(SidecarRequest::Verify(Some(name.to_owned())));
    assert!(verified.contains(full["sha256"].as_str().unwrap()));
    put(&pods.members[first], "user-secret", "2");
    assert!(leader.get(SidecarRequest::DeltaSnapshot).contains("Incr-"));
    assert!(leader.get(SidecarRequest::LatestSnapshots).contains(name));
    assert!(heir.get(SidecarRequest::Restorable).contains("revision"));

    leader.call(Call::AppendEntries);
    leader.call(Call::Compact(written));
    let again = leader.exchange(Operation::Etcd(Call::Compact(written)));
    assert_eq!(again, json!({ "Err": { "compacted": null } }));
    let defragmented = &pods.members[(first + 2) % 3];
    std::thread::scope(|scope| {
        scope.spawn(|| third.call(Call::Defragment));
        until("the member leaves the Service", || !defragmented.is_ready());
        assert!(!defragmented.log("etcd").contains("starting defragment"));
    });
    assert!(defragmented.log("etcd").contains("starting defragment"));
    defragmented.await_ready();
    leader.call(Call::Disarm(third.id()));
    let no_job = leader.exchange(Operation::Etcd(Call::SetDowngradeJob(None)));
    assert!(no_job.to_string().contains("Ok") || no_job.to_string().contains("downgrade"));
    let successor = heir.id();
    leader.call(Call::MoveLeader(successor));
    let status = heir.call(Call::Status);
    assert_eq!(status["status"]["status"]["leader"], json!(successor));
    heir.call(Call::RemoveMember(third.id()));
    let members = heir.call(Call::Membership)["membership"][0].take();
    assert_eq!(members.as_array().unwrap().len(), 2);
}

#[test]
fn without_the_watch_verb_the_lease_is_polled_and_unconfirmed_mutations_are_not_executed() {
    let namespace = Namespace::new("relay-polled");
    let cluster = &namespace.cluster;
    cluster.kubectl(&["create", "serviceaccount", "agent", "-n", namespace.name]);
    namespace.allow("agent", "get");
    namespace.allow("agent", "patch");
    let mut pods = with_store(V3_5_27, &FLAGS);
    let dir = pods.dir.path().to_owned();
    namespace.make(&["a-0", "a-full-snap", "a-delta-snap"]);
    fs::write(dir.join("token"), cluster.token(namespace.name, "agent")).unwrap();
    let member = &mut pods.members[0];
    namespace.name.clone_into(&mut member.namespace);
    let user = json!({ "tokenFile": "token" });
    member.kubeconfig = Some(kubeconfig(cluster, &dir, cluster.server(), &user));
    member.start();
    member.await_ready();
    await_based(member);
    let lease = Lease(&namespace, "a-0");

    let mut write = request(Operation::Etcd(Call::WriteProbe));
    let abandoned = lease.send(&Nonce::new(1), &write);
    assert!(matches!(abandoned, Response::Offered(_)), "{abandoned:?}");
    write.confirmed = Some(Nonce::new(99));
    let replayed = lease.send(&Nonce::new(2), &write);
    assert!(matches!(replayed, Response::Failed(_)), "{replayed:?}");
    assert_eq!(lease.call(Call::ReadProbe)["probe"]["written"], Value::Null);

    let written = lease.call(Call::WriteProbe)["revision"].take();
    assert_eq!(lease.call(Call::ReadProbe)["probe"]["written"], written);
    let log = member.log("server");
    assert!(log.contains("the member Lease cannot be watched"), "{log}");
}
