//! Reads the conditions of a pod.

use druid_api::conditions::Truth;
use k8s_openapi::api::core::v1::{Pod, PodCondition};

pub fn condition<'a>(pod: &'a Pod, kind: &str) -> Option<&'a PodCondition> {
    let mut conditions = pod.status.as_ref()?.conditions.iter().flatten();
    conditions.find(|condition| condition.type_ == kind)
}

/// Returns a condition if it has the given status.
pub fn condition_if<'a>(pod: &'a Pod, kind: &str, status: Truth) -> Option<&'a PodCondition> {
    condition(pod, kind).filter(|condition| Truth::from_status(&condition.status) == status)
}

pub fn is_true(pod: &Pod, kind: &str) -> bool {
    condition_if(pod, kind, Truth::True).is_some()
}
