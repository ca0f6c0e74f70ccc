//! A kube-apiserver stores its objects in an Etcd, through the client Service, while the members restart.

use std::collections::BTreeSet;
use std::time::Duration;

use druid_core::operator::etcds::in_place::Patched;
use druid_core::operator::etcds::ready;
use futures_util::StreamExt as _;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::api::{Api, ListParams, PostParams, WatchEvent};
use kube::{Client, ResourceExt as _};
use testbed::cluster::ControlPlane;

use test_support::cluster::TIMEOUT;
use test_support::operator::etcd::block;
use test_support::operator::eventually;
use test_support::operator::namespace::Namespace;

/// The name of the object that ends the watch.
const LAST: &str = "last";

/// Checks that an API server on the Etcd `main` keeps its watch and its objects while `update` runs.
pub(super) fn serves_during(ns: &Namespace, update: impl FnOnce() + Send) {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("http://{}:2379", ns.client("main"));
    let server = ControlPlane::start_with_etcd(directory.path(), url, &[]).unwrap();
    std::thread::scope(|scope| {
        let (client_ready, start) = std::sync::mpsc::channel();
        let rolls = scope.spawn(move || {
            start.recv().unwrap();
            let update = scope.spawn(update);
            assert_no_second_eviction(ns, || update.is_finished());
        });
        block(async move {
            let config = server.layout().client_config().await.unwrap();
            let client = Client::try_from(config).unwrap();
            let watch = open_watch(&client).await;
            client_ready.send(()).unwrap();
            let api = Api::namespaced(client, "default");
            let watch = tokio::time::timeout(3 * TIMEOUT, watch);
            let (written, watched) = tokio::join!(write(&api, || rolls.is_finished()), watch);
            let listed = api.list(&ListParams::default()).await.unwrap();
            let listed: BTreeSet<_> = listed.iter().map(ConfigMap::name_any).collect();
            assert_eq!(watched.unwrap(), listed);
            assert!(written.len() > 10, "{written:?}");
            // A list may come from the watch cache, but a get is read from etcd.
            for name in written {
                assert!(listed.contains(&name), "{name}");
                api.get(&name).await.unwrap();
            }
        });
    });
}

/// Opens one watch, which is never reopened. The returned future collects the names of the added objects.
async fn open_watch(client: &Client) -> impl Future<Output = BTreeSet<String>> + use<> {
    let request =
        http::Request::get("/api/v1/namespaces/default/configmaps?watch=true&resourceVersion=0");
    let events = client.request_events::<ConfigMap>(request.body(Vec::new()).unwrap());
    let mut events = events.await.unwrap().boxed_local();
    async move {
        let mut names = BTreeSet::new();
        while !names.contains(LAST) {
            let event = events.next().await;
            let Some(Ok(WatchEvent::Added(object))) = event else {
                panic!("the watch broke: {event:?}");
            };
            assert!(names.insert(object.name_any()), "repeated: {object:?}");
        }
        names
    }
}

/// Creates objects until `is_done`, and returns the names of those that the API server has acknowledged.
async fn write(api: &Api<ConfigMap>, is_done: impl Fn() -> bool) -> Vec<String> {
    let create = async |name: String| {
        let mut object = ConfigMap::default();
        object.metadata.name = Some(name.clone());
        api.create(&PostParams::default(), &object)
            .await
            .map(|_| name)
    };
    let mut written = Vec::new();
    for number in (0..u32::MAX).take_while(|_| !is_done()) {
        // A request that is in flight when its member stops may fail.
        match create(format!("object-{number}")).await {
            Ok(name) => written.push(name),
            Err(error) => eprintln!("object-{number}: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    written.push(create(LAST.to_owned()).await.unwrap());
    written
}

/// etcd waits for the API server's watches when it stops, so its pod stays Ready for some seconds. A drain must not
/// evict a second member in that time.
fn assert_no_second_eviction(ns: &Namespace, is_done: impl Fn() -> bool) {
    let can_evict = |pod: &str| ns.operator.cluster.admin().evict(ns.name, pod, true);
    let mut refusals = 0;
    while !is_done() {
        if let Some(stopping) = stopping_but_ready(ns) {
            let other = if stopping == "main-0" {
                "main-1"
            } else {
                "main-0"
            };
            let is_allowed = can_evict(other);
            if stopping_but_ready(ns).as_ref() == Some(&stopping) {
                assert!(!is_allowed, "{other} can be evicted while {stopping} stops");
                refusals += 1;
            }
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    assert!(refusals > 0, "no pod stayed Ready while its etcd stopped");
    eventually("the budget allows an eviction again", || {
        ns.pods("main").keys().all(|it| can_evict(it)).then_some(())
    });
}

fn stopping_but_ready(ns: &Namespace) -> Option<String> {
    ns.member_pods().into_iter().find_map(|pod| {
        let pod: Pod = serde_json::from_value(pod).unwrap();
        (ready(&pod) && Patched::of(&pod).is_pending(&pod)).then(|| pod.name_any())
    })
}
