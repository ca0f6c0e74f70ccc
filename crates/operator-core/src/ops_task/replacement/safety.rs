//! The checks that the cluster can lose the replaced member, both its vote and its data.

use std::collections::{BTreeMap, BTreeSet};

use druid_upgrade::etcd::cluster::Answered;
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_upgrade::etcd::quorum::quorum;

use super::{Health, Peer, Replacement, ReplacementBlocker, Step, VersionLimit};

/// A result that depends on a comparison of the members' data.
pub(super) enum DataCheck<T> {
    /// These members must be compared first.
    Due(BTreeMap<MemberName, MemberId>),
    Done(T),
}

/// A quorum of serving members with identical data, without the replaced member.
pub(super) struct AgreeingQuorum<'a> {
    ids: &'a BTreeSet<MemberId>,
    first: &'a Peer,
}

/// Whether the member may be removed, or its objects deleted.
pub(super) enum Clearance {
    /// This step must come first.
    After(Step),
    /// The step may run now. `through` is a member of the agreeing quorum.
    Granted { through: MemberName },
}

impl Replacement<'_> {
    /// Checks that the member is dispensable, and that no member outside the agreeing quorum leads.
    ///
    /// The replaced member hands over leadership, because removing the leader would cause an election. A leader with
    /// different data hands over too, because the leader sends the new member its database.
    pub(super) fn clearance(&self) -> Result<Clearance, ReplacementBlocker> {
        let quorum = match self.require_dispensable_member()? {
            DataCheck::Due(members) => return Ok(Clearance::After(Step::Compare(members))),
            DataCheck::Done(quorum) => quorum,
        };

        let leader = self
            .member_list
            .iter()
            .find(|peer| peer.health == Health::Leader);
        if let Some(leader) = leader
            && (leader.name == self.observed.member || !quorum.ids.contains(&leader.id))
        {
            return Ok(Clearance::After(Step::MoveLeader {
                from: leader.name.clone(),
                to: quorum.first.id,
            }));
        }

        Ok(Clearance::Granted {
            through: quorum.first.name.clone(),
        })
    }

    /// Checks that the other members alone are a quorum with identical data. The comparison reads their entire databases,
    /// so it comes last.
    pub(super) fn require_dispensable_member(
        &self,
    ) -> Result<DataCheck<AgreeingQuorum<'_>>, ReplacementBlocker> {
        if self.other_serving_members().count() < self.quorum_size() {
            return Err(self.no_quorum());
        }
        self.require_stable_cluster_if_member_serves()?;
        self.require_no_held_version()?;

        self.require_agreeing_quorum()
    }

    /// Removing a member that serves reduces redundancy, so all others must serve, and no other Etcd may have joined this
    /// one. Removing a member that does not serve costs no redundancy, and needs neither condition.
    fn require_stable_cluster_if_member_serves(&self) -> Result<(), ReplacementBlocker> {
        if !self.listed_member().is_some_and(Peer::serves) {
            return Ok(());
        }

        if let Some(down) = self.other_members().find(|peer| !peer.serves()) {
            return Err(ReplacementBlocker::PeerDown(down.name.clone()));
        }
        if let Some(foreign) = self.other_members().find(|peer| !peer.is_configured) {
            return Err(ReplacementBlocker::Moving(foreign.name.clone()));
        }
        Ok(())
    }

    /// Without the last member on the old version, etcd raises the cluster version, which the user has held back.
    fn require_no_held_version(&self) -> Result<(), ReplacementBlocker> {
        match self.observed.version_limit {
            Some(VersionLimit::Held(version)) => Err(ReplacementBlocker::LastOnVersion(version)),
            Some(VersionLimit::Exceeded) | None => Ok(()),
        }
    }

    /// Unless a quorum of the other members agrees, the replaced member may have the correct copy. Its own data is not
    /// compared, and the members outside that quorum may differ.
    fn require_agreeing_quorum(&self) -> Result<DataCheck<AgreeingQuorum<'_>>, ReplacementBlocker> {
        let ids = match self.largest_agreeing_group(self.other_serving_members())? {
            DataCheck::Due(members) => return Ok(DataCheck::Due(members)),
            DataCheck::Done(ids) => ids,
        };

        let agreeing: Vec<_> = self
            .other_serving_members()
            .filter(|peer| ids.contains(&peer.id))
            .collect();
        match agreeing.first() {
            Some(first) if agreeing.len() >= self.quorum_size() => {
                Ok(DataCheck::Done(AgreeingQuorum { ids, first }))
            }
            Some(_) | None => Err(self.disagreement(ReplacementBlocker::NoAgreement)),
        }
    }

    /// Returns the largest group with identical data among `members`.
    pub(super) fn largest_agreeing_group<'p>(
        &self,
        members: impl Iterator<Item = &'p Peer>,
    ) -> Result<DataCheck<&BTreeSet<MemberId>>, ReplacementBlocker> {
        let members: BTreeMap<_, _> = members.map(|peer| (peer.name.clone(), peer.id)).collect();
        let ids: BTreeSet<_> = members.values().copied().collect();

        let Some(comparison) = self
            .comparison
            .filter(|last| last.applies_to(&ids, self.observed))
        else {
            return Ok(DataCheck::Due(members));
        };
        match &comparison.agreeing {
            Answered::Known(agreeing) => Ok(DataCheck::Done(agreeing)),
            Answered::Unknown(why) => Err(ReplacementBlocker::NotComparable(why.clone())),
        }
    }

    /// Returns the final `verdict` only if the comparison has covered every member. An omitted member may belong to the
    /// agreeing group, so the comparison is then retried.
    pub(super) fn disagreement(&self, verdict: ReplacementBlocker) -> ReplacementBlocker {
        match self.comparison.and_then(|last| last.omitted.as_ref()) {
            Some(omitted) => ReplacementBlocker::NotComparable(format!(
                "some members differ, and {omitted} has no comparable hash"
            )),
            None => verdict,
        }
    }

    /// Returns the majority of the listed voters. The replaced member counts for as long as it is one of them.
    pub(super) fn quorum_size(&self) -> usize {
        let voters = self.member_list.iter().filter(|peer| !peer.learner).count();
        quorum(voters)
    }

    pub(super) fn serving_members(&self) -> impl Iterator<Item = &Peer> {
        self.member_list.iter().filter(|peer| peer.serves())
    }

    fn other_serving_members(&self) -> impl Iterator<Item = &Peer> {
        self.other_members().filter(|peer| peer.serves())
    }

    pub(super) fn no_quorum(&self) -> ReplacementBlocker {
        let down = self.other_members().filter(|peer| !peer.serves());
        ReplacementBlocker::NoQuorum {
            serving: self.other_serving_members().count(),
            needed: self.quorum_size(),
            down: down.map(Peer::problem).collect(),
        }
    }
}
