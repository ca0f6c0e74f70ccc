//! Checks that the Secrets that an Etcd references exist, and are not being deleted.

use druid_operator_core::render::SecretReference;
use druid_operator_core::status::Lookup;

use super::finding::{EvidenceSource, Finding};
use super::{CheckResult, Gap};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReferencedSecret {
    pub reference: SecretReference,
    /// Whether the Secret is being deleted. The operator's finalizer keeps it while an Etcd references it.
    pub is_terminating: Lookup<bool>,
}

impl ReferencedSecret {
    pub(super) fn check(&self) -> CheckResult {
        let secret = self.reference.name.clone();
        let evidence = EvidenceSource::Secret(secret.clone());
        let holds_backup_key = self.reference.holds_backup_key();

        let finding = match &self.is_terminating {
            Lookup::Found(false) => return Ok(None),
            Lookup::Unknown(why) => return Err(Gap::new(&format!("Secret {secret}"), why)),
            Lookup::Found(true) => Finding::SecretTerminating {
                secret,
                holds_backup_key,
            },
            Lookup::Missing => Finding::SecretMissing {
                secret,
                holds_backup_key,
            },
        };
        Ok(Some((finding, evidence)))
    }
}
