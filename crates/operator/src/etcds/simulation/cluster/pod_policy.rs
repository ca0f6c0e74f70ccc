//! Simulates admission that denies pods, and the Events with which their controllers report that.

use serde_json::{Value, json};

use super::FakeCluster;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum PodPolicy {
    /// Pods need the label `app` from `spec.labels`.
    RequiresLabel,
    /// Pods need an existing service account other than `default`, as under a security context constraint.
    RequiresServiceAccount,
    /// A `LimitRange` whose minimum is the members' default request.
    MinimumMemory,
    FullQuota,
}

impl FakeCluster {
    /// Returns whether a StatefulSet or a Job may create this pod, and records the controller's Event.
    pub(super) fn admits_pod(&mut self, kind: &str, owner: &str, pod: &str) -> bool {
        let key = ("events".to_owned(), pod.to_owned());
        self.server.remove(&key, self.now);

        let owner = self.server.get(kind, owner).unwrap();
        let Some(denial) = self.denial(&owner["spec"]["template"]) else {
            return true;
        };

        let event = json!({
            "metadata": { "labels": { "involvedObject.uid": owner["metadata"]["uid"] } },
            "reason": "FailedCreate",
            "message": format!("create Pod {pod} failed error: pods {pod:?} is forbidden: {denial}"),
        });
        self.server.put(key, event, self.now);
        false
    }

    fn denial(&self, template: &Value) -> Option<&'static str> {
        let spec = &template["spec"];
        match self.pod_policy? {
            PodPolicy::RequiresLabel => {
                let label = &template["metadata"]["labels"]["app"];
                label.is_null().then_some("the label app is required")
            }
            PodPolicy::RequiresServiceAccount => {
                let name = spec["serviceAccountName"].as_str().unwrap_or("default");
                let account = self.server.get("serviceaccounts", name);
                account
                    .is_none()
                    .then_some("the ServiceAccount may not select a UID")
            }
            PodPolicy::MinimumMemory => {
                let mut containers = spec["containers"].as_array()?.iter();
                let is_too_small = containers
                    .any(|container| container["resources"]["requests"]["memory"] != "128Mi");
                is_too_small.then_some("minimum memory usage per Container is 128Mi")
            }
            PodPolicy::FullQuota => Some("exceeded quota"),
        }
    }
}
