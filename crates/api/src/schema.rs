//! Validation patterns and CEL rule helpers. The patterns are identical to those of etcd-druid v0.37.1, because the API
//! server quotes them in its errors.

/// A Go duration without a sign.
pub(super) const DURATION: &str = r"^([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$";
/// A [`DURATION`] or `0`.
pub(super) const DURATION_OR_ZERO: &str = r"^(0|([0-9]+(\.[0-9]+)?(ns|us|µs|ms|s|m|h))+)$";
/// A Kubernetes quantity.
pub(super) const QUANTITY: &str = r"^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$";
/// A five-field cron schedule. Each field is a value, a range, a step or `*`. Weekdays are 1 to 7.
pub(super) const CRON: &str = concat!(
    r"^(\*|[1-5]?[0-9]|[1-5]?[0-9]-[1-5]?[0-9]|(?:[1-9]|[1-4][0-9]|5[0-9])\/(?:[1-9]|[1-4][0-9]|5[0-9]|60)|\*\/(?:[1-9]|[1-4][0-9]|5[0-9]|60))\s+",
    r"(\*|[0-9]|1[0-9]|2[0-3]|[0-9]-(?:[0-9]|1[0-9]|2[0-3])|1[0-9]-(?:1[0-9]|2[0-3])|2[0-3]-2[0-3]|(?:[1-9]|1[0-9]|2[0-3])\/(?:[1-9]|1[0-9]|2[0-4])|\*\/(?:[1-9]|1[0-9]|2[0-4]))\s+",
    r"(\*|[1-9]|[12][0-9]|3[01]|[1-9]-(?:[1-9]|[12][0-9]|3[01])|[12][0-9]-(?:[12][0-9]|3[01])|3[01]-3[01]|(?:[1-9]|[12][0-9]|30)\/(?:[1-9]|[12][0-9]|3[01])|\*\/(?:[1-9]|[12][0-9]|3[01]))\s+",
    r"(\*|[1-9]|1[0-2]|[1-9]-(?:[1-9]|1[0-2])|1[0-2]-1[0-2]|(?:[1-9]|1[0-2])\/(?:[1-9]|1[0-2])|\*\/(?:[1-9]|1[0-2]))\s+",
    r"(\*|[1-7]|[1-6]-[1-7]|[1-6]\/[1-7]|\*\/[1-7])$",
);
/// One label of a DNS name.
pub(super) const DNS_LABEL: &str = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$";
/// A member name: a DNS label, a dash and an ordinal.
pub(super) const MEMBER: &str = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?-[0-9]+$";
/// A bucket name.
pub(super) const CONTAINER: &str = r"^[a-zA-Z0-9][a-zA-Z0-9._-]{1,61}[a-zA-Z0-9]$";

/// A CEL validation rule and the message returned when it fails.
#[derive(Clone, Copy, Debug, serde::Serialize)]
#[expect(
    clippy::struct_field_names,
    reason = "the field names are those of Kubernetes"
)]
pub(super) struct Rule {
    pub(super) message: &'static str,
    pub(super) rule: &'static str,
    /// The field that a violation is reported for. Default: the field that has the rule.
    #[serde(rename = "fieldPath", skip_serializing_if = "Option::is_none")]
    pub(super) field_path: Option<&'static str>,
}

impl Rule {
    pub(super) const fn reported_for(mut self, field_path: &'static str) -> Self {
        self.field_path = Some(field_path);
        self
    }
}

pub(super) const fn rule(message: &'static str, rule: &'static str) -> Rule {
    Rule {
        message,
        rule,
        field_path: None,
    }
}

/// Returns a rule that forbids changes to the field.
pub(super) const fn immutable(message: &'static str) -> Rule {
    rule(message, "self == oldSelf")
}
