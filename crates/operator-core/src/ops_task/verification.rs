//! Evaluates the sidecar's response to a restore test.

use druid_api::{TaskResult, VerificationResult, VerifyBackup};
use druid_backup_core::verification::{Cause, Verdict};

use super::answer::quoted;
use super::failure::{TaskFailure, capitalized};
use super::policy::{Policy, Requirement, Timed, seconds};
use crate::arbiter::Activity;

pub(super) const POLICY: Policy = Policy {
    activity: Activity::RestoreTest,
    requires: &[Requirement::Store, Requirement::Started, Requirement::Ready],
};

pub(super) fn parse(config: &VerifyBackup) -> Timed<bool> {
    let limit = seconds(
        config.timeout_seconds,
        VerifyBackup::DEFAULT_TIMEOUT_SECONDS,
    );
    (config.take_full_snapshot == Some(true), limit)
}

pub fn verification_summary(result: &TaskResult) -> String {
    let verification = result.verification.as_ref();
    verification.map_or_else(String::new, |it| capitalized(&it.message))
}

/// Parses the response of `/backup/verify`. `taken` is the revision of the snapshot that the task
/// took first, which the test must have reached.
pub fn parse_verification(status: u16, body: &[u8], taken: Option<i64>) -> VerificationResult {
    let unavailable = Verdict::Inconclusive(Cause::Unavailable);
    let result = match status {
        200 => serde_json::from_slice::<VerificationResult>(body),
        404 => {
            return Verdict::Inconclusive(Cause::Unsupported).because(
                "the sidecar does not support restore tests; run this version of druid as the sidecar",
            );
        }
        _ => return unavailable.because(format!("status {status}: {}", quoted(body))),
    };
    match result {
        Err(error) => unavailable.because(format!("invalid response ({error}): {}", quoted(body))),
        Ok(it) if Verdict::of(&it) == Verdict::Verified && it.revision < taken => {
            unavailable.because("the test did not include the snapshot that the task took")
        }
        // The CRD would reject a verdict of a later version.
        Ok(it) if Verdict::of(&it).word() != it.verdict => unavailable.because(it.message),
        Ok(it) => it,
    }
}

/// Fails unless the backup is verified.
pub fn require_verified(result: &VerificationResult) -> Result<(), TaskFailure> {
    let why = result.message.clone();
    match Verdict::of(result) {
        Verdict::Verified => Ok(()),
        Verdict::Mismatch => Err(TaskFailure::BackupMismatch(why)),
        Verdict::NotRestorable => Err(TaskFailure::BackupNotRestorable(why)),
        Verdict::Inconclusive(cause) => Err(TaskFailure::Inconclusive { cause, why }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_verified_result_that_includes_the_snapshot_succeeds() {
        let verified = r#"{"verdict":"Verified","message":"m","revision":7}"#;
        let outcome = |status, body: &str, taken| {
            let result = parse_verification(status, body.as_bytes(), taken);
            require_verified(&result).map_err(|it| (it.code(), it.is_transient()))
        };
        assert_eq!(outcome(200, verified, None), Ok(()));
        assert_eq!(outcome(200, verified, Some(7)), Ok(()));
        let retried = Err(("ERR_VERIFICATION_INCONCLUSIVE", true));
        assert_eq!(outcome(200, verified, Some(8)), retried);
        assert_eq!(outcome(503, verified, None), retried);
        assert_eq!(outcome(200, "{}", None), retried);
        assert_eq!(
            outcome(200, r#"{"verdict":"Fine","message":"m"}"#, None),
            retried
        );
        assert_eq!(
            outcome(404, "", None),
            Err(("ERR_VERIFICATION_INCONCLUSIVE", false))
        );
        let mismatch = r#"{"verdict":"Mismatch","message":"m"}"#;
        assert_eq!(
            outcome(200, mismatch, None),
            Err(("ERR_BACKUP_MISMATCH", false))
        );
    }
}
