//! An application with a restricted user, and clients that every member must refuse.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use druid_etcd::{Client, Keys, Login, Pem, RangeOptions, TlsConfig};
use test_support::operator::etcd::block;
use test_support::operator::eventually;
use test_support::operator::namespace::Namespace;

use crate::operator_node::tls::managed::credentials;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct Application<'a> {
    ns: &'a Namespace,
    tls: Option<TlsConfig>,
}

struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl<'a> Application<'a> {
    pub(crate) fn new(ns: &'a Namespace) -> Self {
        let tls = (ns.etcd("main")["spec"]["tls"]["managed"] == true).then(|| {
            let it = credentials(ns, "main-client-tls");
            let pem = Pem {
                ca: ("CA", it.ca.as_bytes()),
                pair: Some((
                    ("certificate", it.certificate.as_bytes()),
                    ("key", it.key.as_bytes()),
                )),
            };
            TlsConfig::of(&pem).unwrap().for_server(&it.name)
        });
        Self { ns, tls }
    }

    /// `user` is `NAME:PASSWORD`, or empty for no login.
    fn client_at(&self, host: &str, user: &str) -> Client {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let login = user
            .split_once(':')
            .map(|(name, password)| Login::new(name.to_owned(), password.to_owned()));
        Client::new(
            format!("{scheme}://{host}:2379").parse().unwrap(),
            self.tls.as_ref(),
        )
        .unwrap()
        .with_login(login.as_ref())
    }

    pub(crate) fn client(&self, user: &str) -> Client {
        self.client_at(&self.ns.client("main").to_string(), user)
    }

    /// Waits until the user can read the application's keys.
    pub(crate) fn keys(&self, user: &str) -> Vec<Vec<u8>> {
        let read = async || {
            self.client(user)
                .range(Keys::Prefix(b"app/"), RangeOptions::default(), TIMEOUT)
                .await
                .ok()
        };
        eventually("the user can read", || block(read()))
            .kvs
            .into_iter()
            .map(|it| it.key)
            .collect()
    }

    /// Asserts that no member serves an anonymous client or an empty password, and returns the number of denials.
    pub(crate) fn denials(&self) -> usize {
        let (pods, mut denials) = (self.ns.member_pods(), 0);
        for host in pods.iter().filter_map(|it| it["status"]["podIP"].as_str()) {
            for user in ["", "root:", "app:"] {
                let read = block(async {
                    self.client_at(host, user)
                        .get(b"app/adopted", false, TIMEOUT)
                        .await
                });
                denials += usize::from(
                    read.expect_err(&format!("{host} serves {user:?}"))
                        .is_access_denied(),
                );
            }
        }
        denials
    }

    /// Writes as `app` during an operation, and asserts that no write is lost and that no member is open.
    pub(crate) fn during(&self, name: &str, operation: impl FnOnce()) {
        self.after(self.keys("app:app"), name, operation);
    }

    /// Like [`Self::during`], for a cluster that cannot be read now.
    pub(crate) fn after(&self, mut expected: Vec<Vec<u8>>, name: &str, operation: impl FnOnce()) {
        let (stop, before) = (AtomicBool::new(false), expected.len());
        let write = async {
            let mut client = self.client("app:app");
            for number in (0..u32::MAX).take_while(|_| !stop.load(Ordering::Relaxed)) {
                let key = format!("app/{name}/{number}").into_bytes();
                match client.put(&key, b"", None, TIMEOUT).await {
                    Ok(_) => expected.push(key),
                    Err(_) => client = self.client("app:app"),
                }
                tokio::time::sleep(PAUSE).await;
            }
        };
        std::thread::scope(|scope| {
            let _stop = StopOnDrop(&stop);
            scope.spawn(|| block(write));
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    self.denials();
                    std::thread::sleep(10 * PAUSE);
                }
            });
            operation();
        });
        assert!(expected.len() > before, "{name}: no write succeeded");
        let found = self.keys("app:app");
        expected.retain(|it| found.binary_search(it).is_err());
        assert!(expected.is_empty(), "{name}: lost {expected:?}");
        eventually("every member denies access", || {
            (self.denials() == 9).then_some(())
        });
    }
}
