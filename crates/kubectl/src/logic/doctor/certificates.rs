//! The findings about the certificates that the pods mount.

use druid_api::Time;
use druid_operator_core::status::Lookup;
use druid_upgrade::etcd::cluster::Answered;
use jiff::{SignedDuration, Timestamp};
use serde::Serialize;

use super::Gap;
use super::finding::{EvidenceSource, Finding};

/// The certificates under one key of a Secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    pub secret: String,
    pub key: String,
    /// The earliest expiry in a certificate chain, or the latest in a CA bundle. `None`: the key holds no certificate.
    /// `Missing`: the Secret does not exist.
    pub expires: Lookup<Option<Timestamp>>,
    /// Why druid cannot use the certificate, followed by the remedy.
    pub unusable: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Expiry {
    pub secret: String,
    pub key: String,
    pub expires: Answered<Time>,
}

const EXPIRY_NOTE_PERIOD: SignedDuration = SignedDuration::from_hours(30 * 24);

impl Certificate {
    pub(super) fn expiry(&self) -> Expiry {
        let unknown = |why: &str| Answered::Unknown(why.to_owned());
        Expiry {
            secret: self.secret.clone(),
            key: self.key.clone(),
            expires: match &self.expires {
                Lookup::Found(Some(at)) => Answered::Known(Time::seconds(*at)),
                Lookup::Found(None) => unknown("the key holds no certificate"),
                Lookup::Missing => unknown("the Secret does not exist"),
                Lookup::Unknown(why) => unknown(why),
            },
        }
    }

    pub(super) fn finding(&self, now: Timestamp) -> Option<(Finding, EvidenceSource)> {
        let (secret, key) = (self.secret.clone(), self.key.clone());
        let how = EvidenceSource::Secret(secret.clone());
        if let Some(why) = self.unusable.clone() {
            return Some((Finding::CertificateUnusable { secret, why }, how));
        }

        let finding = match &self.expires {
            Lookup::Unknown(_) => return None,
            Lookup::Missing => Finding::SecretMissing {
                secret,
                holds_backup_key: false,
            },
            Lookup::Found(None) => Finding::NoCertificate { secret, key },
            Lookup::Found(Some(at)) => {
                let (at, left) = (*at, at.duration_since(now));
                if left > EXPIRY_NOTE_PERIOD {
                    return None;
                }
                if left <= SignedDuration::ZERO {
                    Finding::CertificateExpired {
                        secret,
                        key,
                        at,
                        now,
                    }
                } else {
                    Finding::CertificateExpires {
                        secret,
                        key,
                        at,
                        now,
                    }
                }
            }
        };
        Some((finding, how))
    }

    pub(super) fn gap(&self) -> Option<Gap> {
        let Lookup::Unknown(why) = &self.expires else {
            return None;
        };
        Some(Gap {
            what: format!("expiry of {} in Secret {}", self.key, self.secret),
            why: why.clone(),
        })
    }
}
