//! Configuration and credential files that are corrupt or passed to the wrong option.

use std::fs;
use std::process::Command;

use crate::untrusted::damage::{Damage, SECRET, damage, for_any};
use crate::untrusted::output::{druid, judge_all};
use crate::untrusted::server::{Server, response};
use test_support::workdir::Workdir;

/// A kind of file, and the commands that read it as `$FILE`. Only the content after `|` is corrupted. Addresses precede
/// it, so requests reach only the test's own server at `$HOST`.
#[derive(Debug)]
pub(crate) struct File {
    pub(crate) name: &'static str,
    content: &'static str,
    readers: &'static [&'static str],
}

pub(crate) const KUBECONFIG: File = File {
    name: "kubeconfig",
    content: "current-context: c\nclusters: [{ name: c, cluster: { server: 'http://$HOST' } }]\n\
              contexts: [{ name: c, context: { cluster: c, user: c } }]\n\
              |users:\n- name: c\n  user:\n    token: \"$SECRET\"\n    password: $SECRET\n",
    readers: &[
        "kubectl list --kubeconfig $FILE",
        "KUBECONFIG=$FILE $SIDECAR --server-cert=none --server-key=none",
    ],
};

/// Long-running commands get an invalid argument, so that they exit after reading the file.
pub(crate) static SETTINGS: [File; 7] = [
    File {
        name: "key",
        content: "|-----BEGIN PRIVATE KEY-----\n$SECRET\n-----END PRIVATE KEY-----\n",
        readers: &[
            "preflight --to=3.5.27 --endpoints=https://$HOST --cacert $FILE",
            "preflight --to=3.5.27 --endpoints=https://$HOST --cacert ca --cert ca --key $FILE",
            "snapshot store --once=full --endpoints=https://$HOST --cacert ca --cert $FILE --key $FILE",
            "$SIDECAR --server-cert=ca --server-key $FILE",
            "$SIDECAR --server-cert $FILE --server-key $FILE --server-client-ca $FILE",
            "kubectl list --kubeconfig certified",
            "verify ./$FILE",
        ],
    },
    KUBECONFIG,
    File {
        name: "certified",
        content: "current-context: c\nclusters: [{ name: c, cluster: { server: 'https://$HOST', certificate-authority: ca } }]\n\
                  contexts: [{ name: c, context: { cluster: c, user: c } }]\n\
                  users:\n- name: c\n  user:\n    client-certificate: key\n    client-key-data: |$SECRET\n",
        readers: &["kubectl list --kubeconfig $FILE"],
    },
    File {
        name: "operator",
        content: "|apiVersion: config.druid.gardener.cloud/v1alpha1\nkind: OperatorConfiguration\n\
                  featureGates: { \"UpgradeEtcdVersion\": true }\nrollout: { waves: [{ name: \"canaries\" }] }\n",
        readers: &[
            "operator --config $FILE --kubeconfig none",
            "kubectl upgrade plan --config $FILE --kubeconfig kubeconfig",
        ],
    },
    File {
        name: "images",
        content: "|images:\n- name: \"etcd-wrapper\"\n  repository: \"mirror.invalid/etcd\"\n  tag: \"v0.6.2\"\n",
        readers: &["IMAGEVECTOR_OVERWRITE=$FILE operator --kubeconfig none"],
    },
    File {
        name: "sidecar",
        content: "etcdConnectionConfig:\n  endpoints: ['http://$HOST']\n|  username: \"root\"\n  password: $SECRET\n",
        readers: &["KUBECONFIG=none $SIDECAR --config-file $FILE"],
    },
    File {
        name: "etcd",
        content: "initial-advertise-peer-urls: { a-0: ['http://$HOST'] }\nadvertise-client-urls: { a-0: ['http://$HOST'] }\n\
                  initial-cluster: a-0=http://$HOST\n|\"experimental-feature\": \"on\"\ndiscovery-password: $SECRET\n",
        readers: &[
            "preflight --to=3.6.15 --endpoints=http://$HOST --timeout=1s --config $FILE",
            "ETCD_CONF=$FILE POD_NAME=a-0 POD_NAMESPACE=n initialize --endpoints=http://$HOST --data-dir=volume/data",
        ],
    },
];

pub(crate) static CREDENTIALS: [File; 10] = [
    File {
        name: "s3",
        content: r#"{"endpoint": "http://$HOST", "region": "r", "sseCustomerAlgorithm": "AES256",|
                     "accessKeyID": "id", "secretAccessKey": "$SECRET", "sseCustomerKey": "$SECRET"}"#,
        readers: &[
            "AWS_APPLICATION_CREDENTIALS_JSON=$FILE verify s3://b/p $OVERRIDE",
            "OPENSHIFT_APPLICATION_CREDENTIALS=$FILE verify ocs://b/p",
        ],
    },
    File {
        name: "profile",
        content: "|[default]\naws_access_key_id = id\naws_secret_access_key = $SECRET\naws_session_token = $SECRET\n",
        readers: &[
            "AWS_REGION=r AWS_SHARED_CREDENTIALS_FILE=$FILE verify s3://b/p $OVERRIDE",
            "AWS_REGION=r AWS_CONFIG_FILE=$FILE verify s3://b/p $OVERRIDE",
            "AWS_REGION=r AWS_APPLICATION_CREDENTIALS=$FILE verify s3://b/p $OVERRIDE",
        ],
    },
    File {
        name: "abs",
        content: r#"{"storageAccount": "account",| "storageKey": "$SECRET"}"#,
        readers: &["AZURE_APPLICATION_CREDENTIALS=$FILE verify abs://b/p $OVERRIDE"],
    },
    File {
        name: "token",
        content: "|$SECRET",
        readers: &[
            "AZURE_STORAGE_ACCOUNT=account AZURE_TENANT_ID=t AZURE_CLIENT_ID=c AZURE_AUTHORITY_HOST=http://$HOST \
             AZURE_FEDERATED_TOKEN_FILE=$FILE verify abs://b/p $OVERRIDE",
            "AZURE_STORAGE_CONNECTION_STRING=BlobEndpoint=http://$HOST/a;SharedAccessSignature=sv=1&sig=$SECRET%3D verify abs://b/p",
            "ECS_ENDPOINT=http://$HOST ECS_ACCESS_KEY_ID=id ECS_SECRET_ACCESS_KEY=$SECRET verify ecs://b/p",
        ],
    },
    File {
        name: "gcs",
        content: r#"{"token_uri": "http://$HOST", "type": "service_account",| "client_email": "a@b", "private_key": "$SECRET"}"#,
        readers: &[
            "GOOGLE_APPLICATION_CREDENTIALS=$FILE verify gs://b/p --store-endpoint-override=https://$HOST",
        ],
    },
    File {
        name: "federated",
        content: r#"{"token_url": "http://$HOST", "type": "external_account", "credential_source": {"file": "token"},|
                     "audience": "a", "subject_token_type": "urn:ietf:params:oauth:token-type:jwt"}"#,
        readers: &[
            "GOOGLE_APPLICATION_CREDENTIALS=$FILE verify gs://b/p --store-endpoint-override=https://$HOST",
        ],
    },
    File {
        name: "swift",
        content: r#"{"authURL": "http://$HOST",| "domainName": "d", "tenantName": "t", "username": "u", "password": "$SECRET"}"#,
        readers: &["OPENSTACK_APPLICATION_CREDENTIALS=$FILE verify swift://b/p"],
    },
    File {
        name: "clouds",
        content: "clouds:\n  c:\n    auth:\n      auth_url: 'http://$HOST/granted'\n\
                  |      application_credential_id: id\n      application_credential_secret: $SECRET\n",
        readers: &["OS_CLOUD=c OS_CLIENT_CONFIG_FILE=$FILE verify swift://b/p"],
    },
    File {
        name: "oss",
        content: r#"{"storageEndpoint": "http://oss.invalid", "region": "r",| "accessKeyID": "id", "accessKeySecret": "$SECRET"}"#,
        readers: &["ALICLOUD_APPLICATION_CREDENTIALS=$FILE verify oss://b/p"],
    },
    File {
        name: "login",
        content: r#"{"endpoint": "http://user:$SECRET@$HOST",| "region": "r", "accessKeyID": "id", "secretAccessKey": "$SECRET"}"#,
        readers: &[
            "OPENSHIFT_APPLICATION_CREDENTIALS=$FILE verify ocs://b/p",
            "preflight --to=3.5.27 --endpoints=http://user:$SECRET@$HOST --timeout=1s",
        ],
    },
];

pub(crate) fn all() -> impl Iterator<Item = &'static File> {
    SETTINGS.iter().chain(&CREDENTIALS)
}

pub(crate) fn expand(text: &str, server: &Server) -> String {
    let sidecar = "POD_NAME=a-0 POD_NAMESPACE=n server --endpoints=http://$HOST";
    text.replace("$SIDECAR", sidecar)
        .replace("$OVERRIDE", "--store-endpoint-override=http://$HOST")
        .replace("$HOST", &server.address)
        .replace("$SECRET", SECRET)
}

/// A directory with a file of each kind.
pub(crate) fn written(server: &Server, damage: &Damage) -> Workdir {
    let workdir = Workdir::new();
    let ca = rcgen::generate_simple_self_signed([]).unwrap();
    fs::write(workdir.path("ca"), ca.cert.pem()).unwrap();
    for file in all() {
        let content = expand(file.content, server);
        let (whole, rest) = content.split_once('|').unwrap();
        let content = [whole.as_bytes(), &damage.apply(rest)].concat();
        fs::write(workdir.path(file.name), content).unwrap();
    }
    workdir
}

impl File {
    /// Returns the commands that read this kind of file, with `given` as `$FILE`.
    pub(crate) fn readers(&self, given: &str, workdir: &Workdir, server: &Server) -> Vec<Command> {
        let reader = |line: &&str| {
            // The proxy routes a provider's default endpoint to the test's server too.
            let line = format!("ALL_PROXY=http://$HOST NO_PROXY=127.0.0.1 {line}");
            druid(workdir, &expand(&line, server).replace("$FILE", given))
        };
        self.readers.iter().map(reader).collect()
    }
}

fn refusing() -> Server {
    Server::start(|_| async { response(403, "no") })
}

#[test]
fn a_corrupt_file_does_not_leak_its_content() {
    let server = refusing();
    for_any(12, &damage(), |damage| {
        let workdir = written(&server, &damage);
        judge_all(all().flat_map(|it| it.readers(it.name, &workdir, &server)));
    });
}

#[test]
fn a_file_of_the_wrong_kind_does_not_leak_its_content() {
    let server = refusing();
    let workdir = written(&server, &Damage::default());
    for given in all().filter(|it| it.content.contains("$SECRET")) {
        judge_all(all().flat_map(|it| it.readers(given.name, &workdir, &server)));
    }
}
