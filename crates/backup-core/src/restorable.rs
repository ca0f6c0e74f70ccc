//! Decides step by step how to restore from a backup store that may contain corrupt objects.
//!
//! Only reading an object proves that it is intact. The caller therefore calls [`Request::next`], reads the requested
//! objects, records the result in [`ReadSoFar`] and repeats. A corrupt object is skipped if other objects cover its
//! revisions. Data is never lost silently: any loss requires [`Loss::Accepted`].

mod latest;
mod one_history;
mod refusal;
mod targeted;
#[cfg(test)]
mod tests;

use druid_etcd_format::Revision;
use jiff::Timestamp;

use super::agreement::Comparison;
use super::listing::{Chain, Listing, Object};
use super::names::Kind;
pub use super::point::read_so_far::ReadSoFar;
use super::point::{Cause, Target, TimeWarning};
use super::timeline::TimelineId;
pub use refusal::Refusal;

/// Whether a restore may end before its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    Refused,
    /// Restore as much as possible.
    Accepted,
}

/// Which full snapshot to restore from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BaseChoice {
    /// The intact full snapshot that is nearest to the target.
    Newest,
    /// The full snapshot with this name, key or path, on any timeline. Other full snapshots are ignored.
    At(String),
}

impl BaseChoice {
    fn admits(&self, object: &Object) -> bool {
        let name = &object.key.name;
        name.kind() == Kind::Full
            && match self {
                Self::Newest => true,
                Self::At(path) => path.trim().rsplit('/').next() == Some(&*name.to_string()),
            }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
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
    Compare(Comparison),
}

/// What a restore replays.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    /// The restore ends at [`Chain::to`], which may be inside the last delta or inside the base.
    pub chain: Chain,
    /// The accepted data loss, if any.
    pub lost: Option<Box<Refusal>>,
}

/// Why there is no route yet.
enum Stop {
    Read(Box<Read>),
    Refused(Refusal),
}

impl From<Read> for Stop {
    fn from(read: Read) -> Self {
        Self::Read(Box::new(read))
    }
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

/// A restore whose timeline is selected.
#[derive(Clone, Debug)]
pub struct Request {
    /// The timeline that contains the target is selected.
    listing: Listing,
    /// The timeline from which the target was looked up.
    origin: TimelineId,
    choice: BaseChoice,
    target: Target,
    loss: Loss,
}

impl Request {
    /// Selects the timeline of the chosen base, or else the timeline on which the listing's cluster had the target.
    pub fn new(
        listing: &Listing,
        choice: &BaseChoice,
        target: Target,
        loss: Loss,
        now: Timestamp,
    ) -> Result<Self, Refusal> {
        let (timelines, origin) = (listing.timelines(), origin(listing, choice)?);
        let timeline = match (choice, target) {
            (BaseChoice::At(_), _) | (BaseChoice::Newest, Target::Latest) => origin,
            (BaseChoice::Newest, Target::Revision(revision)) => {
                timelines.at_revision(origin, revision)
            }
            (BaseChoice::Newest, Target::Time(time)) => timelines.at_time(origin, time),
        };
        // Garbage collection may have emptied an ancestor.
        let is_stored = timelines.populated().any(|it| it.id == timeline);
        let request = Self {
            listing: listing.on(if is_stored { timeline } else { origin }),
            origin,
            choice: choice.clone(),
            target,
            loss,
        };
        // The host's clock may be slow.
        let now = now.max(listing.latest_upload().unwrap_or(now));
        if matches!(target, Target::Time(time) if time > now) {
            return Err(targeted::unreachable(
                &request,
                &ReadSoFar::default(),
                Cause::Future { now },
                None,
            ));
        }
        Ok(request)
    }

    fn latest(listing: &Listing, loss: Loss) -> Result<Self, Refusal> {
        Self::new(
            listing,
            &BaseChoice::Newest,
            Target::Latest,
            loss,
            Timestamp::MAX,
        )
    }

    /// Returns the listing in which the timeline of the target is selected.
    pub fn listing(&self) -> &Listing {
        &self.listing
    }

    /// Returns the next step of the restore.
    pub fn next(&self, known: &ReadSoFar) -> Result<Step, Refusal> {
        match self.route(known) {
            Ok(route) => Ok(Step::Replay(route)),
            Err(Stop::Read(read)) => Ok(Step::Read(*read)),
            Err(Stop::Refused(refusal)) => Err(refusal),
        }
    }

    /// Returns why a restore to a time that ended at `revision` may have missed that time.
    pub fn time_warning(&self, known: &ReadSoFar, revision: Revision) -> Option<TimeWarning> {
        match self.target {
            Target::Time(time) => TimeWarning::find(&self.listing, known, time, revision),
            Target::Latest | Target::Revision(_) => None,
        }
    }

    fn route(&self, known: &ReadSoFar) -> Result<Route, Stop> {
        let newest = self
            .bases(known)
            .next()
            .ok_or_else(|| self.no_base(known))?;
        let intact = self.listing.without(|key| known.damaged.contains_key(key));
        let Route { mut chain, lost } = match self.target {
            Target::Latest => latest::route(self, &intact, newest, known),
            Target::Revision(revision) => targeted::to_revision(self, &intact, known, revision),
            Target::Time(time) => targeted::to_time(self, &intact, newest, known, time),
        }?;
        if self.choice == BaseChoice::Newest
            && let Some(refusal) =
                one_history::second_history(&self.listing, &chain, known).map_err(Read::Compare)?
        {
            return Err(refusal.into());
        }
        let lost = match one_history::dispute(&intact, &chain, known).map_err(Read::Compare)? {
            Some((undisputed, refusal)) => {
                truncate(&mut chain, undisputed);
                Some(refusal)
            }
            None => lost.map(|it| *it),
        };
        let lost = lost.map(|it| self.permit(it)).transpose()?;
        Ok(Route { chain, lost })
    }

    /// Fails unless data loss is accepted.
    fn permit(&self, lost: Refusal) -> Result<Box<Refusal>, Refusal> {
        match self.loss {
            Loss::Refused => Err(lost),
            Loss::Accepted => Ok(Box::new(lost)),
        }
    }

    /// Returns the eligible full snapshots, newest first.
    fn bases(&self, known: &ReadSoFar) -> impl Iterator<Item = &Object> {
        self.listing
            .bases()
            .filter(|it| known.is_usable(it) && self.choice.admits(it))
    }

    fn no_base(&self, known: &ReadSoFar) -> Refusal {
        let listing = &self.listing;
        let chosen = listing.bases().find(|it| self.choice.admits(it)).cloned();
        let cause = match chosen.map_or_else(|| listing.newest().map(|it| it.base), Ok) {
            Ok(newest) => Refusal::NoBase {
                count: listing.bases().count(),
                why: known.damage(&newest).unwrap_or_default(),
                object: Box::new(newest.key),
            },
            Err(refusal) => Refusal::Nothing(refusal),
        };
        let others = listing
            .all_snapshots()
            .filter(|it| self.choice.admits(it) && known.is_usable(it));
        match others.map(|it| listing.timelines().owner(&it.key)).max() {
            Some(other) => Refusal::NoBaseOnTimeline {
                timeline: listing.timeline().id,
                cause: Box::new(cause),
                other,
            },
            None => cause,
        }
    }
}

fn origin(listing: &Listing, choice: &BaseChoice) -> Result<TimelineId, Refusal> {
    let BaseChoice::At(name) = choice else {
        listing.require_unambiguous()?;
        return Ok(listing.timeline().id);
    };
    // If timelines share a name, the directory decides, and otherwise the selected timeline, which is listed last.
    let directory = name.rsplit('/').nth(1);
    let named = listing.all_snapshots().filter(|it| choice.admits(it));
    let base = named.max_by_key(|it| it.key.to_string().rsplit('/').nth(1) == directory);
    let base = base.ok_or_else(|| Refusal::NoSuchBase { name: name.clone() })?;
    Ok(listing.timelines().owner(&base.key))
}

/// Returns the actual revision of a full snapshot, or requests it.
fn holds(base: &Object, known: &ReadSoFar) -> Result<Revision, Stop> {
    let holds = known.holds.get(&base.key).copied();
    holds.ok_or_else(|| Read::Base(base.clone()).into())
}

fn truncate(chain: &mut Chain, last: Revision) {
    chain.to = chain.to.min(last);
    chain.deltas.retain(|it| it.after < last);
    chain.superfluous.retain(|it| it.key.name.last() <= last);
}

/// Predicts a restore of the latest revision. Unread objects are judged by their names.
pub fn predict(listing: &Listing, known: &ReadSoFar, loss: Loss) -> Result<Route, Refusal> {
    let assumed = ReadSoFar {
        trusts_names: true,
        ..known.with_named_revisions(listing)
    };
    let request = Request::latest(listing, loss)?;
    match request.next(&assumed)? {
        Step::Replay(route) => Ok(route),
        // Not expected: the result of every read is known or assumed.
        Step::Read(_) => Err(request.no_base(known)),
    }
}

/// Returns a comparison whose result could change the prediction.
pub fn pending_comparison(listing: &Listing, known: &ReadSoFar) -> Option<Comparison> {
    let request = Request::latest(listing, Loss::Accepted).ok()?;
    match request.next(&known.with_named_revisions(listing)).ok()? {
        Step::Read(Read::Compare(comparison)) => Some(comparison),
        Step::Read(Read::Base(_) | Read::Cut(..)) | Step::Replay(_) => None,
    }
}

/// How far the backups reach according to their names. A member compares its own data with this.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupCoverage {
    /// The highest revision in the name of a readable object.
    pub last: Revision,
    /// When that object was written.
    pub written: Timestamp,
}

/// Returns the coverage, or `None` if the store has no readable snapshot.
pub fn coverage_by_name(listing: &Listing) -> Option<BackupCoverage> {
    let readable = listing.snapshots().iter().filter(|it| it.readable());
    readable
        .max_by_key(|it| (it.key.name.last(), it.key.name.created()))
        .map(|it| BackupCoverage {
            last: it.key.name.last(),
            written: it.key.name.created().time(),
        })
}
