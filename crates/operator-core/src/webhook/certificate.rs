//! Rotation of the webhook's self-managed serving certificate.
//!
//! Each certificate has its own CA, whose key is discarded after signing, so no other trusted certificate can be
//! issued. Rotation has three steps, and any replica can resume it after a crash:
//!
//! 1. Issue a certificate and store it in a Secret, with a bundle of its CA and all unexpired earlier CAs.
//! 2. Write that CA bundle to the `ValidatingWebhookConfiguration`.
//! 3. Serve the new certificate once the API server has had time to load the bundle. A replica that lags keeps serving
//!    the previous certificate, which stays trusted until it expires.
//!
//! Every replica performs steps 1 and 2. The writes are conditional on the resource version, so the loser of a race
//! gets a conflict and reconciles again.

use std::collections::BTreeSet;
use std::fmt;

use druid_util::duration::later;
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

/// The name of the operator's `ValidatingWebhookConfiguration`.
pub const CONFIGURATION: &str = "druid-webhook";
/// The Secret with the certificate, in the namespace of the operator.
pub const SECRET: &str = "druid-webhook-tls";

/// The maximum number of CAs in the bundle. The newest are kept.
const MAX_CAS: usize = 8;

/// The validity settings of issued certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms {
    pub lifetime: SignedDuration,
}

impl Default for Terms {
    fn default() -> Self {
        Self {
            lifetime: SignedDuration::from_hours(90 * 24),
        }
    }
}

impl Terms {
    /// Returns how long before its expiry a certificate is renewed.
    fn renew_before(self) -> SignedDuration {
        self.lifetime / 3
    }

    /// Returns the time that an API server may take to load a new CA bundle.
    fn propagation_delay(self) -> SignedDuration {
        (self.lifetime / 15).min(SignedDuration::from_secs(30))
    }

    /// Returns the tolerated difference between clocks.
    fn clock_skew(self) -> SignedDuration {
        SignedDuration::from_hours(1).min(self.lifetime)
    }

    /// Returns `notBefore` and `notAfter` for a certificate issued at `now`.
    pub fn validity(self, now: Timestamp) -> (Timestamp, Timestamp) {
        (
            now.saturating_sub(self.clock_skew())
                .unwrap_or(Timestamp::MIN),
            later(now, self.lifetime),
        )
    }
}

/// A CA certificate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Authority {
    pub expires: Timestamp,
    pub der: Vec<u8>,
}

/// The serving certificate in the Secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pair {
    /// The DER encoding of the certificate.
    pub certificate: Vec<u8>,
    pub expires: Timestamp,
    /// The DER encoding of the issuing CA.
    pub authority: Vec<u8>,
    /// The required server names for which the certificate is valid.
    pub names: BTreeSet<String>,
    /// The CAs that the API server should trust.
    pub bundle: Vec<Authority>,
}

/// The state of the certificate Secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CertificateSecret {
    Missing,
    /// The operator did not create the Secret.
    Foreign,
    /// The operator created the Secret, but its content is invalid for this reason.
    Unusable(String),
    Pair(Pair),
}

/// The client configuration of one webhook in the `ValidatingWebhookConfiguration`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The server name that the API server verifies.
    pub server: Option<String>,
    /// The CAs in `caBundle`.
    pub trusts: Vec<Authority>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RenewalReason {
    Missing,
    Unusable(String),
    /// The certificate expires soon or has expired.
    Expires(Timestamp),
    /// The certificate is not valid for these names.
    Names(BTreeSet<String>),
}

impl fmt::Display for RenewalReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing => f.write_str("no certificate exists"),
            Self::Unusable(why) => write!(f, "the existing certificate is unusable: {why}"),
            Self::Expires(when) => write!(f, "the previous certificate expires at {when}"),
            Self::Names(names) => {
                let names: Vec<_> = names.iter().map(String::as_str).collect();
                write!(
                    f,
                    "the previous certificate is not valid for {}",
                    names.join(", ")
                )
            }
        }
    }
}

/// A problem that needs manual intervention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateProblem {
    /// The operator did not create the Secret.
    Foreign,
    /// The `ValidatingWebhookConfiguration` is missing or has no webhooks.
    NoConfiguration,
}

impl fmt::Display for CertificateProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Foreign => {
                "the webhook's certificate Secret was not created by the operator and will not be overwritten; delete \
                 or rename it so that the operator can create its own"
            }
            Self::NoConfiguration => {
                "the operator's ValidatingWebhookConfiguration does not exist, so etcd components are not protected; \
                 apply it, or set webhooks.etcdComponentProtection.enabled to false"
            }
        })
    }
}

/// The next step of the rotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Issue a new certificate.
    Issue {
        why: RenewalReason,
        /// The subject alternative names.
        names: BTreeSet<String>,
        /// The earlier CAs to keep in the bundle.
        before: Vec<Authority>,
    },
    /// Write these CAs to the `ValidatingWebhookConfiguration`.
    PublishCaBundle(Vec<Authority>),
    /// Nothing is due before this time.
    WaitUntil(Timestamp),
    /// Wait until a watch reports a change.
    Stuck(CertificateProblem),
}

/// Returns the next step, given the Secret and the webhook configuration.
pub fn next(stored: &CertificateSecret, callers: &[Caller], now: Timestamp, terms: Terms) -> Step {
    if callers.is_empty() {
        return Step::Stuck(CertificateProblem::NoConfiguration);
    }
    let names: BTreeSet<_> = callers.iter().filter_map(|it| it.server.clone()).collect();
    let pair = match stored {
        CertificateSecret::Foreign => return Step::Stuck(CertificateProblem::Foreign),
        CertificateSecret::Missing => {
            return issue(RenewalReason::Missing, names, &[], callers, now, terms);
        }
        CertificateSecret::Unusable(why) => {
            let why = RenewalReason::Unusable(why.clone());
            return issue(why, names, &[], callers, now, terms);
        }
        CertificateSecret::Pair(pair) => pair,
    };
    let due = pair.expires.saturating_sub(terms.renew_before());
    let due = due.unwrap_or(Timestamp::MIN);
    if due <= now {
        let why = RenewalReason::Expires(pair.expires);
        return issue(why, names, &pair.bundle, callers, now, terms);
    }
    let missing: BTreeSet<_> = names.difference(&pair.names).cloned().collect();
    if !missing.is_empty() {
        let why = RenewalReason::Names(missing);
        return issue(why, names, &pair.bundle, callers, now, terms);
    }
    let bundle: Vec<_> = valid(&pair.bundle, now).collect();
    if callers.iter().any(|it| ders(&it.trusts) != ders(&bundle)) {
        return Step::PublishCaBundle(bundle);
    }
    let first = bundle.iter().map(|it| it.expires).min();
    Step::WaitUntil(first.map_or(due, |first| first.min(due)))
}

fn issue(
    why: RenewalReason,
    names: BTreeSet<String>,
    stored: &[Authority],
    callers: &[Caller],
    now: Timestamp,
    terms: Terms,
) -> Step {
    // The CA of a certificate that replicas still serve may remain only in `caBundle`. A CA that outlives any that the
    // operator could have issued is foreign, and is dropped.
    let latest_own_expiry = later(later(now, terms.lifetime), terms.clock_skew());
    let trusted = callers.iter().flat_map(|it| &it.trusts);
    let all: BTreeSet<_> = stored.iter().chain(trusted).collect();
    let before = all.into_iter().rev();
    let before = before.filter(|it| it.expires > now && it.expires <= latest_own_expiry);
    Step::Issue {
        why,
        names,
        before: before.take(MAX_CAS - 1).cloned().collect(),
    }
}

fn valid(bundle: &[Authority], now: Timestamp) -> impl Iterator<Item = Authority> {
    bundle.iter().filter(move |it| it.expires > now).cloned()
}

fn ders(bundle: &[Authority]) -> BTreeSet<&[u8]> {
    bundle.iter().map(|it| it.der.as_slice()).collect()
}

/// Returns whether every webhook trusts the CA.
pub fn is_trusted(authority: &[u8], callers: &[Caller]) -> bool {
    let by = |it: &Caller| it.trusts.iter().any(|it| it.der == authority);
    callers.iter().all(by)
}

/// When a replica switches to the stored certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// The replica already serves the certificate, or its CA is not trusted yet.
    No,
    Now,
    At(Timestamp),
}

/// Decides when a replica switches to `stored`. `serves` is its current certificate with the expiry time. `trusted` is
/// the time since which all webhooks have trusted the CA of `stored`.
pub fn change(
    serves: Option<(&[u8], Timestamp)>,
    stored: &Pair,
    trusted: Option<Timestamp>,
    now: Timestamp,
    terms: Terms,
) -> Change {
    match (serves, trusted) {
        (Some((certificate, _)), _) if certificate == stored.certificate => Change::No,
        (None, _) => Change::Now,
        (Some((_, expires)), _) if expires <= now => Change::Now,
        (Some(_), None) => Change::No,
        (Some(_), Some(since)) => match later(since, terms.propagation_delay()) {
            at if at <= now => Change::Now,
            at => Change::At(at),
        },
    }
}

/// Returns the server name that the API server verifies for a webhook's `clientConfig`.
pub fn server_name(client_config: &Value) -> Option<String> {
    let service = &client_config["service"];
    if let (Some(name), Some(namespace)) = (service["name"].as_str(), service["namespace"].as_str())
    {
        return Some(format!("{name}.{namespace}.svc"));
    }
    let url = client_config["url"].as_str()?.strip_prefix("https://")?;
    let authority = url.split(['/', '?', '#']).next().unwrap_or_default();
    let host = match authority.strip_prefix('[') {
        Some(address) => address.split(']').next(),
        None => authority.split(':').next(),
    };
    host.filter(|it| !it.is_empty()).map(str::to_owned)
}

#[cfg(test)]
mod tests;
