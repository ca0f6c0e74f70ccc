//! Generates keys and values that resemble the content of a Kubernetes cluster's etcd.
//!
//! Backup speed depends on the size and the compressibility of the values. Like real objects, these repeat their field
//! names and differ in names, UIDs, timestamps and key material.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use rand::rngs::SmallRng;
use rand::{Rng as _, RngExt as _};

const WORDS: [&str; 32] = [
    "api",
    "auth",
    "billing",
    "cache",
    "catalog",
    "checkout",
    "controller",
    "dashboard",
    "events",
    "exporter",
    "frontend",
    "gateway",
    "index",
    "ingress",
    "inventory",
    "ledger",
    "metrics",
    "network",
    "orders",
    "payment",
    "proxy",
    "queue",
    "registry",
    "router",
    "scheduler",
    "search",
    "session",
    "shipping",
    "storage",
    "tracing",
    "webhook",
    "worker",
];

/// Returns the key and the value of an object. The number determines the key and the kind.
pub(super) fn object(number: u64, random: &mut SmallRng) -> (Vec<u8>, Vec<u8>) {
    let mut fields = Fields(random);
    let (kind, body) = match number % 10 {
        0..=3 => ("Pod", fields.pod()),
        4..=6 => ("Event", fields.event()),
        7 => ("Secret", fields.secret()),
        8 => ("ConfigMap", fields.config_map()),
        _ => ("Lease", fields.lease()),
    };
    let key = format!(
        "/registry/{}s/team-{}/{number:09}",
        kind.to_lowercase(),
        number % 499
    );
    let value = format!(
        r#"{{"apiVersion":"v1","kind":"{kind}","metadata":{},{body}}}"#,
        fields.metadata(kind == "Pod")
    );
    (key.into_bytes(), value.into_bytes())
}

/// Returns what kube-apiserver stores for an encrypted object: the names of the provider and the key, and random bytes.
pub(super) fn ciphertext(bytes: usize, random: &mut SmallRng) -> Vec<u8> {
    let mut encrypted = vec![0; bytes];
    random.fill_bytes(&mut encrypted);
    [b"k8s:enc:aesgcm:v1:key1:".as_slice(), &encrypted].concat()
}

struct Fields<'a>(&'a mut SmallRng);

impl Fields<'_> {
    fn word(&mut self) -> &'static str {
        WORDS[self.0.random_range(0..WORDS.len())]
    }

    fn name(&mut self) -> String {
        format!(
            "{}-{}-{:05x}",
            self.word(),
            self.word(),
            self.0.next_u32() >> 12
        )
    }

    fn uid(&mut self) -> String {
        format!("{:032x}", self.0.random::<u128>())
    }

    fn time(&mut self) -> String {
        let [day, hour, minute, second] =
            [28, 23, 59, 59].map(|most| self.0.random_range(1..=most));
        format!("2026-03-{day:02}T{hour:02}:{minute:02}:{second:02}Z")
    }

    /// Joins between one and `most` items with commas.
    fn list(&mut self, most: usize, item: impl Fn(&mut Self) -> String) -> String {
        let count = self.0.random_range(1..=most);
        (0..count).map(|_| item(self)).collect::<Vec<_>>().join(",")
    }

    fn metadata(&mut self, has_controller: bool) -> String {
        format!(
            concat!(
                r#"{{"name":"{}","uid":"{}","creationTimestamp":"{}","labels":{{"app.kubernetes.io/name":"{}"}},"#,
                r#""ownerReferences":[{{"apiVersion":"apps/v1","name":"{}","uid":"{}","controller":{}}}],"#,
                r#""managedFields":[{}]}}"#
            ),
            self.name(),
            self.uid(),
            self.time(),
            self.word(),
            self.name(),
            self.uid(),
            has_controller,
            self.list(3, Self::managed_fields),
        )
    }

    fn managed_fields(&mut self) -> String {
        format!(
            r#"{{"manager":"{}","operation":"Update","time":"{}","fieldsType":"FieldsV1","fieldsV1":{{{}}}}}"#,
            self.word(),
            self.time(),
            self.list(8, |it| format!(
                r#""f:{}":{{".":{{}},"f:name":{{}},"f:value":{{}}}}"#,
                it.word()
            )),
        )
    }

    fn pod(&mut self) -> String {
        let condition = |it: &mut Self| {
            let time = it.time();
            format!(
                r#"{{"type":"Ready","status":"True","lastProbeTime":null,"lastTransitionTime":"{time}"}}"#
            )
        };
        format!(
            concat!(
                r#""spec":{{"containers":[{}],"nodeName":"{}","restartPolicy":"Always","dnsPolicy":"ClusterFirst","#,
                r#""tolerations":[{{"key":"node.kubernetes.io/not-ready","operator":"Exists","effect":"NoExecute"}}]}},"#,
                r#""status":{{"phase":"Running","conditions":[{}],"containerID":"containerd://{}{}"}}"#
            ),
            self.list(6, Self::container),
            self.name(),
            self.list(5, condition),
            self.uid(),
            self.uid(),
        )
    }

    fn container(&mut self) -> String {
        let variable = |it: &mut Self| {
            format!(
                r#"{{"name":"{}_URL","value":"http://{}"}}"#,
                it.word(),
                it.word()
            )
        };
        let mount = |it: &mut Self| {
            let name = it.word();
            format!(r#"{{"name":"{name}","readOnly":true,"mountPath":"/var/run/secrets/{name}"}}"#)
        };
        format!(
            concat!(
                r#"{{"name":"{}","image":"registry.example/{}@sha256:{}{}","env":[{}],"volumeMounts":[{}],"#,
                r#""resources":{{"requests":{{"cpu":"{}m","memory":"128Mi"}}}},"imagePullPolicy":"IfNotPresent","#,
                r#""readinessProbe":{{"httpGet":{{"path":"/readyz","port":8080,"scheme":"HTTP"}},"periodSeconds":10}},"#,
                r#""terminationMessagePath":"/dev/termination-log","terminationMessagePolicy":"File"}}"#
            ),
            self.word(),
            self.word(),
            self.uid(),
            self.uid(),
            self.list(16, variable),
            self.list(6, mount),
            self.0.random_range(10..2000),
        )
    }

    fn event(&mut self) -> String {
        format!(
            concat!(
                r#""involvedObject":{{"kind":"Pod","name":"{}","uid":"{}"}},"reason":"Scheduled","type":"Normal","#,
                r#""message":"Assigned the pod to the node {}","firstTimestamp":"{}","lastTimestamp":"{}""#
            ),
            self.name(),
            self.uid(),
            self.name(),
            self.time(),
            self.time(),
        )
    }

    fn secret(&mut self) -> String {
        let mut material = vec![0; self.0.random_range(500..4000)];
        self.0.fill_bytes(&mut material);
        format!(
            r#""type":"Opaque","data":{{"tls.key":"{}"}}"#,
            BASE64_STANDARD.encode(material)
        )
    }

    fn config_map(&mut self) -> String {
        let setting = |it: &mut Self| {
            format!(
                r#""{}.{}.timeout":"{}s""#,
                it.word(),
                it.word(),
                it.0.random::<u8>()
            )
        };
        format!(r#""data":{{{}}}"#, self.list(400, setting))
    }

    fn lease(&mut self) -> String {
        let (holder, time) = (self.name(), self.time());
        format!(
            r#""spec":{{"holderIdentity":"{holder}","leaseDurationSeconds":40,"renewTime":"{time}"}}"#
        )
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    #[test]
    fn objects_are_json_documents_with_distinct_keys() {
        let mut random = SmallRng::seed_from_u64(1);
        let objects: std::collections::BTreeMap<_, _> =
            (0..100).map(|it| object(it, &mut random)).collect();
        assert_eq!(objects.len(), 100);
        for value in objects.values() {
            let parsed: serde_json::Value = serde_json::from_slice(value).unwrap();
            assert!(parsed["metadata"]["uid"].is_string());
        }
    }
}
