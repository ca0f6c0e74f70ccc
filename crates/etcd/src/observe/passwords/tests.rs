//! The evidence for allowing a change between 3.4 and 3.5 with authentication, if and only if no user has a password.

use druid_sidecar_core::auth::AuthStep;
use druid_upgrade::etcd::version::Minor;
use prost::Message;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tempfile::TempDir;
use test_support::etcd::Release::{V3_4_34, V3_5_27};
use test_support::etcd::{Cluster, Release};
use test_support::wait::until_async;
use tonic_prost::ProstCodec;

use super::*;
use crate::Tls;

const D: Duration = Duration::from_secs(10);
const SHORT: Duration = Duration::from_millis(500);
const READ_WRITE: i32 = 2;

#[derive(Message)]
struct UserAdd {
    #[prost(string, tag = "1")]
    name: String,
    /// A message whose only field is `no_password`.
    #[prost(message, tag = "3")]
    options: Option<bool>,
}

/// The request of `RoleAdd` and `RoleGrantPermission`.
#[derive(Message)]
struct Role {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, tag = "2")]
    permission: Option<Permission>,
}

#[derive(Message)]
struct Permission {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(string, tag = "2")]
    key: String,
}

/// Calls a method of the Auth service that druid's client lacks.
async fn call_auth(client: &Client, method: &str, request: impl Message + 'static) {
    let path = format!("/etcdserverpb.Auth/{method}").parse().unwrap();
    let mut grpc = tonic::client::Grpc::new(client.channel.clone());
    grpc.ready().await.unwrap();
    let response = grpc.unary(
        tonic::Request::new(request),
        path,
        ProstCodec::<_, ()>::default(),
    );
    timeout(D, response).await.unwrap().unwrap();
}

/// Adds a user without a password, who may use only the key of the same name.
async fn add_user(root: &Client, name: &str) {
    let name = || name.to_owned();
    let role = |permission| Role {
        name: name(),
        permission,
    };
    let permission = Permission {
        kind: READ_WRITE,
        key: name(),
    };
    let user = UserAdd {
        name: name(),
        options: Some(true),
    };
    let grant = pb::AuthUserRoleRequest {
        user: name(),
        role: name(),
    };

    call_auth(root, "RoleAdd", role(None)).await;
    call_auth(root, "RoleGrantPermission", role(Some(permission))).await;
    call_auth(root, "UserAdd", user).await;
    call_auth(root, "UserGrantRole", grant).await;
}

struct Certificates {
    ca: CertifiedIssuer<'static, KeyPair>,
    directory: TempDir,
}

impl Certificates {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self {
            ca: CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap(),
            directory: tempfile::tempdir().unwrap(),
        }
    }

    fn issue(&self, user: &str) -> Tls {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, user);

        let write = |extension: &str, pem: String| {
            let path = self.directory.path().join(format!("{user}.{extension}"));
            std::fs::write(&path, pem).unwrap();
            Some(path)
        };
        Tls {
            ca: write("ca", self.ca.pem()),
            cert: write("crt", params.signed_by(&key, &self.ca).unwrap().pem()),
            key: write("key", key.serialize_pem()),
        }
    }
}

/// A cluster as Kamaji uses it: root and all tenants have certificates and no passwords.
struct Datastore {
    cluster: Cluster,
    certificates: Certificates,
    flags: Vec<String>,
    tenants: Vec<String>,
}

impl Datastore {
    async fn start(releases: &[Release]) -> Self {
        let certificates = Certificates::new();
        let server = certificates.issue("server");
        let flags = vec![
            format!("--cert-file={}", server.cert.unwrap().display()),
            format!("--key-file={}", server.key.unwrap().display()),
            format!("--trusted-ca-file={}", server.ca.unwrap().display()),
            "--client-cert-auth".to_owned(),
            "--bcrypt-cost=4".to_owned(),
            "--strict-reconfig-check=false".to_owned(),
        ];
        let cluster = Cluster::start_with(releases, "https", &flags);
        let store = Self {
            cluster,
            certificates,
            flags,
            tenants: Vec::new(),
        };

        let root = store.root(0).await;
        add_user(&root, "root").await;
        root.change_auth(AuthStep::Enable, D).await.unwrap();
        store
    }

    fn client(&self, member: usize, user: &str) -> Client {
        let tls = self.certificates.issue(user).read().unwrap();
        let endpoint = self.cluster.nodes[member].client_url.parse().unwrap();
        Client::new(endpoint, tls.as_ref()).unwrap()
    }

    /// Returns root's client, once the member has a leader and has caught up.
    async fn root(&self, member: usize) -> Client {
        let root = self.client(member, "root");
        until_async("the member serves", async || {
            root.get(b"x", true, SHORT).await.is_ok()
        })
        .await;
        root
    }

    fn flags_for(&self, release: Release) -> Vec<String> {
        let mut flags = self.flags.clone();
        if release == V3_4_34 {
            flags.push("--next-cluster-version-compatible".to_owned());
        }
        flags
    }

    /// Kills a member and restarts it on `release`, which then applies the changes that the member has missed.
    async fn change_version(&mut self, member: usize, release: Release) {
        self.cluster.nodes[member].kill();
        self.add_tenant((member + 1) % 3).await;

        let flags = self.flags_for(release);
        let initial = self.cluster.initial();
        let node = &mut self.cluster.nodes[member];
        node.release = release;
        node.extra = flags;
        node.begin(&initial, "existing", "unused");

        self.add_tenant(member).await;
        self.check_members().await;
    }

    /// Logs each kind of entry that the versions could apply differently.
    async fn add_tenant(&mut self, member: usize) {
        let root = self.root(member).await;
        let name = format!("tenant-{}", self.tenants.len());
        add_user(&root, &name).await;
        add_user(&root, "deleted").await;
        call_auth(&root, "RoleDelete", "deleted".to_owned()).await;
        call_auth(&root, "UserDelete", "deleted".to_owned()).await;

        // etcd accepts this request, but the user still cannot log in with a password.
        let set_password = AuthStep::SetPassword(name.clone(), Password("secret".to_owned()));
        root.change_auth(set_password, D).await.unwrap();
        // This is Kamaji's health check. 3.4 does not have the method.
        if self.cluster.nodes[member].release == V3_5_27 {
            call_auth(&root, "AuthStatus", ()).await;
        }

        let tenant = self.client(member, &name);
        let lease = tenant.lease_grant(600, D).await.unwrap();
        tenant
            .put(name.as_bytes(), b"1", Some(lease), D)
            .await
            .unwrap();
        let foreign_write = tenant.put(b"root", b"1", None, D).await;
        assert!(foreign_write.unwrap_err().is_access_denied());
        self.tenants.push(name);
    }

    /// Checks that all members have the same data and auth revision, accept no password, and isolate the tenants.
    async fn check_members(&self) {
        let first = self.root(0).await;
        let hash = first.hash_kv(0, D).await.unwrap().hash;
        let revision = first.http().auth_revision(D).await.unwrap().unwrap();

        for member in 0..self.cluster.nodes.len() {
            let root = self.root(member).await;
            assert_eq!(root.hash_kv(0, D).await.unwrap().hash, hash);
            assert_eq!(root.http().auth_revision(D).await, Ok(Some(revision)));
            assert_eq!(has_passwords(&root, D).await, Answered::Known(false));

            for name in &self.tenants {
                let tenant = self.client(member, name);
                let (own, _) = tenant.get(name.as_bytes(), false, D).await.unwrap();
                assert!(own.is_some(), "{name}");
                let foreign_read = tenant.get(b"root", false, D).await;
                assert!(foreign_read.unwrap_err().is_access_denied());
            }
        }
    }

    async fn await_cluster_version(&self, minor: Minor) {
        let root = self.root(0).await;
        until_async("the cluster version changes", async || {
            root.http().version(D).await.unwrap().cluster == Some(minor)
        })
        .await;
    }

    /// No raft snapshot exists, so the new member replays the entire log.
    async fn add_member(&mut self, release: Release) {
        let mut node = self.cluster.spare(release);
        node.client_url = node.client_url.replace("http", "https");
        node.extra = self.flags_for(release);

        let request = pb::MemberAddRequest {
            peer_ur_ls: vec![node.peer_url.clone()],
            is_learner: false,
        };
        let mut membership = self.root(0).await.cluster();
        timeout(D, membership.member_add(request))
            .await
            .unwrap()
            .unwrap();

        // The new member exits if the peer that it queries has not applied the change yet.
        for member in 0..self.cluster.nodes.len() {
            self.root(member).await;
        }
        self.cluster.join(node);
    }
}

#[tokio::test]
#[ignore = "long: waits for real etcd"]
async fn users_without_passwords_survive_an_upgrade_a_revert_and_a_rollback() {
    let mut store = Datastore::start(&[V3_4_34; 3]).await;

    // Member 0 is reverted while it lacks entries from member 1, which runs 3.5.
    store.change_version(0, V3_5_27).await;
    store.change_version(1, V3_5_27).await;
    store.change_version(0, V3_4_34).await;

    store.change_version(0, V3_5_27).await;
    store.change_version(2, V3_5_27).await;
    store.await_cluster_version(Minor::new(3, 5)).await;

    for member in 0..3 {
        store.change_version(member, V3_4_34).await;
    }
    store.await_cluster_version(Minor::new(3, 4)).await;

    store.add_member(V3_4_34).await;
    store.check_members().await;
}

#[tokio::test]
async fn password_is_detected_and_becomes_empty_on_3_4_if_it_is_set_through_3_5() {
    let store = Datastore::start(&[V3_4_34, V3_5_27]).await;
    let old = store.root(0).await;
    let new = store.root(1).await;

    let without_root_role = has_passwords(&store.client(0, "tenant"), D).await;
    assert!(matches!(without_root_role, Answered::Unknown(_)));

    let add = AuthStep::AddUser("user".to_owned(), Password("secret".to_owned()));
    new.change_auth(add, D).await.unwrap();
    assert_eq!(has_passwords(&old, D).await, Answered::Known(true));
    assert_eq!(has_passwords(&new, D).await, Answered::Known(true));

    let empty = Password::default();
    assert!(old.authenticate("user", &empty, D).await.is_ok());
    assert!(new.authenticate("user", &empty, D).await.is_err());

    old.change_auth(AuthStep::Disable, D).await.unwrap();
    assert!(matches!(has_passwords(&old, D).await, Answered::Unknown(_)));
}
