//! Builds the data directory of a restore task while the old cluster still serves, so that the outage excludes that work.
//!
//! **Invariant:** a preparation writes nothing to the store, and changes no existing data. A restore uses the result only
//! if it would build the same keys and users for the same member, at a revision that is still far above every known one. Otherwise,
//! it starts from the store as if nothing was prepared.
//!
//! The seed is selected only after all members have stopped, so each member prepares. The directory is deleted when the
//! member's etcd next starts, or after [`LIFETIME`] if the task never stops the member.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use druid_backup::restore::fork::{self, BuiltData, Fork, ForkLimits};
use druid_backup::restore::progress::{BesideEtcd, Observer, Progress};
use druid_backup::restore::source::RestoreSource;
use druid_backup::restore::users::users_in;
use druid_backup_core::auth::AuthState;
use druid_backup_core::listing::Listing;
use druid_backup_core::point::Target;
use druid_common::cancellation::CancellationToken;
use druid_common::clock;
use druid_sidecar_core::backup_report::RestoreReport;
use druid_store::location::Location;
use jiff::SignedDuration;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::runtime::Handle;

use super::{
    RestoreLog, RestoreRequest, RestoredMember, Restorer, RestorerError, StagedRestore,
    log_and_report, new_cluster_identity,
};
use crate::data::DataVolume;
use crate::private_dir::create_private_dir;

/// Long enough for the other members to prepare, and for all pods to be replaced.
const LIFETIME: SignedDuration = SignedDuration::from_mins(30);
const EXPIRY_INTERVAL: Duration = Duration::from_mins(5);

/// The description of a prepared directory. One that does not parse only costs the preparation.
#[derive(Debug, Serialize, Deserialize)]
struct Prepared {
    member: RestoredMember,
    report: RestoreReport,
    data: BuiltData,
    users: UserSources,
}

/// Everything from which a restore selects its users. They can change until the cluster stops.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
enum UserSources {
    Base,
    Newest {
        last_full_snapshot: Option<String>,
        replaced: Option<AuthState>,
    },
}

impl Prepared {
    /// Only a revision of a timeline identifies a state. The end of a timeline moves.
    fn is_for(&self, member: &RestoredMember, request: RestoreRequest) -> bool {
        let point = self.report.point;
        self.member == *member
            && request.reason == self.report.reason
            && request.timeline == Some(point.timeline)
            && request.target == Target::Revision(point.revision)
    }
}

/// Aborts the build once its caller is gone.
struct WhileAwaited<'a> {
    log: RestoreLog<'a>,
    cancellation: CancellationToken,
}

impl Observer for WhileAwaited<'_> {
    fn observe(&self, progress: Progress<'_>) -> io::Result<()> {
        if self.cancellation.is_canceled() {
            return Err(io::Error::other("the preparation was canceled"));
        }
        self.log.observe(progress)
    }
}

impl Restorer {
    /// Builds the directory for a later [`Self::stage`] of the same request. Must run on a blocking thread of the runtime.
    pub(crate) fn prepare(
        &self,
        location: &Location,
        listing: &Listing,
        member: RestoredMember,
        request: RestoreRequest,
        cancellation: CancellationToken,
    ) -> Result<(), RestorerError> {
        create_private_dir(&self.spool)?;

        // A change during the build must invalidate the result, so the sources are recorded first.
        let users = self.user_sources(listing, request);

        let runtime = Handle::current();
        let log = RestoreLog(&self.meter);
        let built = fork::build(
            &self.source(&runtime, location, listing, request),
            &new_cluster_identity(&member)?,
            &self.fork(request, ForkLimits::default()),
            &self.dir,
            &BesideEtcd(&WhileAwaited { log, cancellation }),
        )?;

        let prepared = Prepared {
            member,
            report: log_and_report(&built.replayed, request.reason),
            data: built.data,
            users,
        };
        let description = json!(prepared).to_string();
        built.staged.keep_as_prepared(description.as_bytes())?;

        tracing::info!("prepared the restore; the current data is unchanged");
        Ok(())
    }

    fn user_sources(&self, listing: &Listing, request: RestoreRequest) -> UserSources {
        if request.restores_users {
            return UserSources::Base;
        }

        let full_snapshots = listing.all_snapshots().filter(|it| it.is_full());
        let last = full_snapshots.max_by_key(|full| full.key.name.created());
        UserSources::Newest {
            last_full_snapshot: last.map(|full| full.key.to_string()),
            replaced: users_in(&self.dir).map(|users| users.tables.state),
        }
    }

    /// Backs up the prepared directory. Returns `None`, and deletes that directory, unless the restore can use it.
    pub(super) fn resume_prepared(
        &self,
        source: &RestoreSource<'_>,
        fork: &Fork<'_>,
        member: &RestoredMember,
        request: RestoreRequest,
    ) -> Result<Option<StagedRestore>, RestorerError> {
        let Some((staged, description)) = self.dir.take_prepared()? else {
            return Ok(None);
        };
        let Ok(prepared) = serde_json::from_slice::<Prepared>(&description) else {
            return Ok(None);
        };
        if !prepared.is_for(member, request)
            || prepared.users != self.user_sources(source.listing, request)
            || !prepared.data.is_current(source.listing, request.seen)
        {
            tracing::info!("the prepared restore does not apply; restoring from the backup store");
            return Ok(None);
        }

        tracing::info!("using the prepared restore");
        let log = RestoreLog(&self.meter);
        let timeline = fork::resume(source, fork, &staged, &prepared.data, &log)?;

        let report = RestoreReport {
            timeline,
            at: clock::now(),
            ..prepared.report
        };
        Ok(Some(StagedRestore {
            dir: staged,
            report,
        }))
    }
}

/// Deletes the directory of a task that has ended before it stopped this member.
pub(crate) async fn expire(data: Arc<DataVolume>) {
    loop {
        tokio::time::sleep(EXPIRY_INTERVAL).await;

        if let Ok(limit) = clock::now().checked_sub(LIFETIME) {
            data.discard_prepared_restore(limit).await;
        }
    }
}
