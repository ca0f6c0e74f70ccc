//! Requests to the arbiter, [`druid_operator_core::arbiter`], and its verdicts.

use druid_common::clock::now;
use druid_operator_core::arbiter::{Activity, Arbiter, Claim, Grant, Grants};

/// The arbiter's decisions during one step of a reconcile.
#[derive(Default)]
pub(crate) struct Verdicts {
    granted: Vec<Grant>,
    pub(crate) denied: Vec<Activity>,
    /// The first denied request that interrupts its blocker.
    pub(crate) interrupting: Option<Claim>,
}

impl Verdicts {
    /// Returns the grant, or the claim that the activity waits for.
    pub(crate) fn request(
        &mut self,
        activity: Activity,
        is_urgent: bool,
        grants: &Grants,
        claims: Vec<Claim>,
    ) -> Result<Grant, Claim> {
        let request = grants.request(activity, is_urgent, now());
        match Arbiter::new(grants, claims, now()).arbitrate(&request) {
            Ok(grant) => {
                self.granted.push(grant.clone());
                Ok(grant)
            }
            Err(blocker) => {
                self.denied.push(activity);
                if request.will_interrupt(blocker) {
                    self.interrupting.get_or_insert(request);
                }
                Err(blocker.clone())
            }
        }
    }

    pub(crate) fn grant(&self, activity: Activity) -> Option<&Grant> {
        let grant = self
            .granted
            .iter()
            .find(|it| it.claim().activity == activity);
        grant.filter(|_| !self.denied.contains(&activity))
    }
}
