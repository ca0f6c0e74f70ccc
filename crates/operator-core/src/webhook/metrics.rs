//! The metrics of the webhook.

use std::collections::BTreeMap;
use std::fmt;

use druid_util::exposition::Exposition;
use jiff::Timestamp;

use super::verdict::Admission;

/// The outcome of a request, as metric labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct End {
    decision: &'static str,
    code: u16,
}

impl End {
    /// A lookup failed or timed out.
    pub const FAILED: Self = Self {
        decision: "failed",
        code: 500,
    };
    /// The request was not a valid `AdmissionReview`.
    pub const MALFORMED: Self = Self {
        decision: "failed",
        code: 400,
    };

    /// Returns the outcome of a request that got a verdict.
    pub fn with(verdict: &Admission) -> Self {
        Self {
            decision: verdict.word(),
            code: verdict.code(),
        }
    }
}

/// The webhook's metrics. Every label combination is exposed from the start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebhookMetrics {
    requests: BTreeMap<End, u64>,
    expires: Option<Timestamp>,
}

impl Default for WebhookMetrics {
    fn default() -> Self {
        let answers = [("allowed", 200), ("warned", 200), ("denied", 403)];
        let answers = answers.map(|(decision, code)| End { decision, code });
        let ends = answers.into_iter().chain([End::FAILED, End::MALFORMED]);
        Self {
            requests: ends.map(|end| (end, 0)).collect(),
            expires: None,
        }
    }
}

impl WebhookMetrics {
    pub fn count(&mut self, end: End) {
        *self.requests.entry(end).or_default() += 1;
    }

    /// Sets the expiry time of the serving certificate.
    pub fn serves_until(&mut self, expires: Timestamp) {
        self.expires = Some(expires);
    }
}

/// Renders the Prometheus text format.
impl fmt::Display for WebhookMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut metrics = Exposition::new(f);
        let name = "etcddruid_webhook_requests_total";
        let help = "Total number of requests to the component protection webhook, by decision and status code.";
        for (End { decision, code }, count) in &self.requests {
            let labels = format!("decision=\"{decision}\",code=\"{code}\"");
            metrics.counter(name, help, labels, count)?;
        }
        let Some(expires) = self.expires else {
            return Ok(());
        };
        let name = "etcddruid_webhook_certificate_expiry_timestamp_seconds";
        let help = "Unix time at which the webhook's serving certificate expires.";
        metrics.gauge(name, help, "", expires.as_second())
    }
}

#[cfg(test)]
mod tests {
    use super::super::AllowReason;
    use super::*;

    #[test]
    fn exposes_request_counts_and_certificate_expiry() {
        let mut metrics = WebhookMetrics::default();
        let before = metrics.to_string();
        assert!(!before.contains("expiry"), "{before}");
        metrics.count(End::with(&Admission::Allowed(AllowReason::Kind)));
        metrics.count(End::FAILED);
        metrics.serves_until(Timestamp::from_second(12).unwrap());
        let text = metrics.to_string();
        for line in [
            "# TYPE etcddruid_webhook_requests_total counter",
            "etcddruid_webhook_requests_total{decision=\"allowed\",code=\"200\"} 1",
            "etcddruid_webhook_requests_total{decision=\"denied\",code=\"403\"} 0",
            "etcddruid_webhook_requests_total{decision=\"failed\",code=\"400\"} 0",
            "etcddruid_webhook_requests_total{decision=\"failed\",code=\"500\"} 1",
            "etcddruid_webhook_requests_total{decision=\"warned\",code=\"200\"} 0",
            "etcddruid_webhook_certificate_expiry_timestamp_seconds 12",
        ] {
            assert!(text.lines().any(|it| it == line), "{line}\n{text}");
        }
        assert_eq!(text.lines().count(), before.lines().count() + 3);
    }
}
