//! Decides step by step how to restore from a backup store that may contain corrupt objects.
//!
//! # Invariant
//!
//! A restore reaches its target from intact snapshots of one timeline, or it is refused. It ends before its target only
//! with [`Loss::Accepted`], and then reports what was lost.
//!
//! The invariant holds because every [`Route`] comes from `RoutePlanner::route`, which takes these steps:
//!
//! 1. Build a chain, which is a verified full snapshot (the *base*) and deltas without a gap. A corrupt object is skipped
//!    if other objects cover its revisions. A chain that ends before the target is a loss. See `latest` and `targeted`.
//! 2. Refuse if a second history may have more recent data, unless the user has named the base. See `second_history`.
//! 3. End the chain where overlapping snapshots differ, which is a loss too. See `overlaps`.
//! 4. Refuse any loss that the user has not accepted.
//!
//! A base can lack rows although it is restorable. Another chain replaces it if that reaches as far; see `incomplete_base`.
//!
//! A route suffices for a query, which only warns about what it cannot see. A restore into a data directory also refuses
//! an incomplete base and lost users (see `loss` and `users`), and a time that the backups do not prove.
//!
//! The listing is the only evidence of what was backed up, so a restore cannot notice that the very last snapshots were
//! deleted.
//!
//! # Reads
//!
//! Only reading an object proves that it is intact. The caller therefore calls [`RestoreRequest::next`], reads the
//! requested objects, records the result in [`ReadSoFar`] and repeats. Most deltas are first read by the replay. If one is
//! corrupt, or continues another history (see `continuity`), the caller discards the output, records the corruption and
//! requests the next step again.

mod continuity;
mod incomplete_base;
mod latest;
mod loss;
mod overlaps;
mod prediction;
mod ranges;
mod refusal;
mod reported;
mod second_history;
mod targeted;
#[cfg(test)]
mod tests;
mod users;

use druid_etcd_format::Revision;
use jiff::Timestamp;

use super::agreement::Comparison;
use super::listing::{Chain, Listing, Object};
pub use super::point::read_so_far::{BaseFacts, ReadSoFar};
use super::point::{Cause, Nearest, Target, TimeWarning, Unreachable};
use super::timeline::TimelineId;
pub use continuity::{ChainEnd, DeltaEnds, Discontinuity, record_discontinuities};
pub use incomplete_base::describe_corrupt_base;
pub use loss::{DataLoss, InvalidLossId, Loss, LossId};
pub use prediction::{BackupCoverage, coverage_by_name, pending_comparisons, predict};
pub use ranges::restorable_ranges;
pub use refusal::Refusal;
pub use reported::missing_reported_revisions;
pub use users::{
    BackedUpUsers, FoundUsers, UserSelection, disabled_authentication, later_full_snapshots,
};

/// Which full snapshot to restore from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BaseChoice {
    /// The intact full snapshot that is nearest to the target.
    Newest,
    /// The full snapshot with this name, key or path, on any timeline. Other full snapshots are ignored.
    Named(String),
}

impl BaseChoice {
    fn admits(&self, snapshot: &Object) -> bool {
        if !snapshot.is_full() {
            return false;
        }

        match self {
            Self::Newest => true,
            Self::Named(path) => {
                let file_name = path.trim().rsplit('/').next();
                file_name == Some(&*snapshot.key.name.to_string())
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreStep {
    Read(Read),
    /// Replay a chain whose base is verified.
    Replay(Route),
}

/// A read whose result belongs in [`ReadSoFar`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Read {
    /// Verify this full snapshot, and record its revision and its compaction revision.
    Base(Object),
    /// Record where the time divides this delta.
    Cut(Object, Timestamp),
    /// Record whether two snapshots have the same events, for each pair in turn. A difference may make the remaining pairs
    /// irrelevant, so the caller stops there.
    Compare(Vec<Comparison>),
}

/// What a restore replays.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The restore ends at [`Chain::to`], which may be inside the last delta or inside the base.
    pub chain: Chain,
    /// The accepted data loss, if any.
    pub lost: Option<Box<Refusal>>,
}

impl Route {
    fn lossless(chain: Chain) -> Self {
        Self { chain, lost: None }
    }

    fn lossy(chain: Chain, loss: Refusal) -> Self {
        Self {
            chain,
            lost: Some(Box::new(loss)),
        }
    }
}

/// Why there is no route. A missing read interrupts the planning like an error, so no rule continues on an assumption.
enum NoRoute {
    NeedsRead(Box<Read>),
    Refused(Refusal),
}

impl From<Read> for NoRoute {
    fn from(read: Read) -> Self {
        Self::NeedsRead(Box::new(read))
    }
}

impl From<Refusal> for NoRoute {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<Comparison> for NoRoute {
    fn from(missing: Comparison) -> Self {
        Read::Compare(vec![missing]).into()
    }
}

/// A restore whose timeline is selected.
#[derive(Clone, Debug)]
pub struct RestoreRequest {
    /// The timeline that contains the target is selected.
    listing: Listing,
    /// The timeline from which the target was looked up.
    start_timeline: TimelineId,
    base_choice: BaseChoice,
    target: Target,
    loss: Loss,
}

impl RestoreRequest {
    /// Selects the timeline of the chosen base, or else the timeline on which the listing's cluster had the target.
    pub fn new(
        listing: &Listing,
        base_choice: &BaseChoice,
        target: Target,
        loss: Loss,
        now: Timestamp,
    ) -> Result<Self, Refusal> {
        let start_timeline = start_timeline(listing, base_choice)?;
        let timeline = match base_choice {
            BaseChoice::Named(_) => start_timeline,
            BaseChoice::Newest => timeline_with_target(listing, start_timeline, target),
        };

        let request = Self {
            listing: listing.on(timeline),
            start_timeline,
            base_choice: base_choice.clone(),
            target,
            loss,
        };
        request.require_past_target(now)?;
        Ok(request)
    }

    /// Returns the listing in which the timeline of the target is selected.
    pub fn listing(&self) -> &Listing {
        &self.listing
    }

    /// Returns the next step of the restore.
    pub fn next(&self, known: &ReadSoFar) -> Result<RestoreStep, Refusal> {
        let step = self.plan(known)?;

        if let RestoreStep::Replay(route) = &step
            && let Some(better) = self.avoid_incomplete_base(route, known)
        {
            return Ok(better);
        }
        Ok(step)
    }

    /// Returns the next step, if every snapshot that a restore can use counts as intact.
    fn plan(&self, known: &ReadSoFar) -> Result<RestoreStep, Refusal> {
        let Some(newest_base) = self.eligible_bases(known).next() else {
            return Err(self.explain_missing_base(known));
        };
        let planner = RoutePlanner {
            request: self,
            known,
            intact: self.listing.without_keys(&known.damaged),
            newest_base,
        };

        match planner.route() {
            Ok(route) => Ok(RestoreStep::Replay(route)),
            Err(NoRoute::NeedsRead(read)) => Ok(RestoreStep::Read(*read)),
            Err(NoRoute::Refused(refusal)) => Err(refusal),
        }
    }

    /// Returns why a restore to a time that ended at `revision` may have missed that time.
    pub fn time_warning(&self, known: &ReadSoFar, revision: Revision) -> Option<TimeWarning> {
        match self.target {
            Target::Time(time) => TimeWarning::find(&self.listing, known, time, revision),
            Target::Latest | Target::Revision(_) => None,
        }
    }

    /// A time in the future would restore the latest revision, including the writes that the user wants to undo.
    fn require_past_target(&self, host_time: Timestamp) -> Result<(), Refusal> {
        // The host's clock may be slow.
        let now = host_time.max(self.listing.latest_upload().unwrap_or(host_time));

        if matches!(self.target, Target::Time(time) if time > now) {
            return Err(self.unreachable(&ReadSoFar::default(), Cause::Future { now }, None));
        }
        Ok(())
    }

    /// Fails with the description of a data loss unless the user has accepted any data loss.
    fn require_accepted(&self, loss: &Refusal) -> Result<(), Refusal> {
        match self.loss {
            Loss::Refused | Loss::Only(_) => Err(loss.clone()),
            Loss::Accepted => Ok(()),
        }
    }

    /// Returns the full snapshots that match the user's choice and are not known to be corrupt, newest first.
    fn eligible_bases(&self, known: &ReadSoFar) -> impl Iterator<Item = &Object> {
        self.listing
            .bases()
            .filter(|base| known.is_usable(base) && self.base_choice.admits(base))
    }

    /// Explains why the selected timeline has no eligible base. Another timeline has different data, so it is only
    /// suggested to the user, and is never a fallback.
    fn explain_missing_base(&self, known: &ReadSoFar) -> Refusal {
        let listing = &self.listing;

        let unusable_base = match listing.bases().find(|base| self.base_choice.admits(base)) {
            Some(chosen) => Ok(chosen.clone()),
            None => listing.newest().map(|chain| chain.base),
        };
        let cause = match unusable_base {
            Ok(base) => Refusal::NoBase {
                count: listing.bases().count(),
                why: known.damage(&base).unwrap_or_default(),
                object: Box::new(base.key),
            },
            Err(refusal) => Refusal::Nothing(refusal),
        };

        let newest_timeline_with_base = listing
            .all_snapshots()
            .filter(|snapshot| self.base_choice.admits(snapshot) && known.is_usable(snapshot))
            .map(|base| listing.timelines().owner(&base.key))
            .max();
        match newest_timeline_with_base {
            Some(other) => Refusal::NoBaseOnTimeline {
                timeline: listing.timeline().id,
                cause: Box::new(cause),
                other,
            },
            None => cause,
        }
    }

    /// Returns the refusal of the target, which suggests the restorable revisions around `pivot`.
    fn unreachable(&self, known: &ReadSoFar, cause: Cause, pivot: Option<Revision>) -> Refusal {
        let searched = self.listing.timeline().id;
        let other_timelines = self
            .listing
            .timelines()
            .populated()
            .map(|timeline| timeline.id)
            .filter(|id| *id != searched)
            .collect();

        Refusal::Unreachable(Box::new(Unreachable {
            target: self.target,
            cause,
            nearest: Nearest::around(&self.listing, self.start_timeline, known, pivot),
            timeline: searched,
            other_timelines,
        }))
    }
}

/// Plans the route of a request from the objects that were read so far.
struct RoutePlanner<'a> {
    request: &'a RestoreRequest,
    known: &'a ReadSoFar,
    /// The listing without the objects that a read has shown to be corrupt. Chains are built from this listing, but their
    /// loss is measured against the complete listing of the request.
    intact: Listing,
    /// The first of the [eligible bases](RestoreRequest::eligible_bases).
    newest_base: &'a Object,
}

impl RoutePlanner<'_> {
    fn route(&self) -> Result<Route, NoRoute> {
        let request = self.request;

        let mut route = match request.target {
            Target::Latest => self.route_to_latest()?,
            Target::Revision(revision) => self.route_to_revision(revision)?,
            Target::Time(time) => self.route_to_time(time)?,
        };

        if request.base_choice == BaseChoice::Newest {
            second_history::require_single_history(&request.listing, &route.chain, self.known)?;
        }

        // A dispute shortens the chain further, so it replaces any other reason for a loss.
        if let Some(dispute) = overlaps::find_dispute(&self.intact, &route.chain, self.known)? {
            route.chain.truncate(dispute.last_undisputed);
            route.lost = Some(Box::new(dispute.refusal));
        }

        if let Some(loss) = &route.lost {
            request.require_accepted(loss)?;
        }
        Ok(route)
    }

    /// Returns the actual revision of a full snapshot, or requests the read that verifies the snapshot.
    fn require_verified(&self, base: &Object) -> Result<Revision, NoRoute> {
        match self.known.actual_revisions.get(&base.key) {
            Some(revision) => Ok(*revision),
            None => Err(Read::Base(base.clone()).into()),
        }
    }
}

/// Returns the timeline of the base that the user has named, or else the selected timeline of the listing.
fn start_timeline(listing: &Listing, base_choice: &BaseChoice) -> Result<TimelineId, Refusal> {
    let BaseChoice::Named(path) = base_choice else {
        listing.require_unambiguous()?;
        return Ok(listing.timeline().id);
    };

    // If timelines share a name, the directory decides, and otherwise the selected timeline, which is listed last.
    let mut matches = listing
        .all_snapshots()
        .filter(|snapshot| base_choice.admits(snapshot));
    let in_named_directory = matches
        .clone()
        .rfind(|base| directory_name(&base.key.to_string()) == directory_name(path));

    match in_named_directory.or_else(|| matches.next_back()) {
        Some(base) => Ok(listing.timelines().owner(&base.key)),
        None => Err(Refusal::NoSuchBase { name: path.clone() }),
    }
}

fn directory_name(path: &str) -> Option<&str> {
    path.rsplit('/').nth(1)
}

/// Returns the timeline on which the cluster of timeline `start` had the target.
fn timeline_with_target(listing: &Listing, start: TimelineId, target: Target) -> TimelineId {
    let timelines = listing.timelines();
    let found = match target {
        Target::Latest => start,
        Target::Revision(revision) => timelines.at_revision(start, revision),
        Target::Time(time) => timelines.at_time(start, time),
    };

    // Garbage collection may have emptied an ancestor.
    if timelines.has_snapshots(found) {
        found
    } else {
        start
    }
}
