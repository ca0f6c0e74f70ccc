//! The schedule of restore tests.

use druid_common::clock::now;
use druid_common::schedule::CronSchedule;
use druid_operator_core::render::SpecError;
use druid_operator_core::status::metrics::RestoreTestSeries;
use druid_operator_core::verification::{Timetable, schedule_of};

use crate::etcds::observe::view::EtcdView;

pub(crate) fn verification_schedule(
    view: &EtcdView<'_>,
) -> Result<Option<CronSchedule>, SpecError> {
    let text = schedule_text(view);
    let parse = |text: &str| {
        CronSchedule::parse(text, now()).map_err(|error| SpecError::InvalidVerificationSchedule {
            text: text.to_owned(),
            why: error.why,
        })
    };
    Ok(text
        .map(parse)
        .transpose()?
        .filter(|_| has_running_members(view)))
}

pub(crate) fn schedule_text<'a>(view: &'a EtcdView<'_>) -> Option<&'a str> {
    schedule_of(view.etcd, view.settings.verification_schedule.as_deref())
}

pub(crate) fn has_running_members(view: &EtcdView<'_>) -> bool {
    view.spec().replicas > 0 && view.spec().has_pods()
}

pub(crate) fn timetable_of<'a>(view: &EtcdView<'_>, schedule: &'a CronSchedule) -> Timetable<'a> {
    Timetable::new(schedule, &view.key.namespace, &view.key.name)
}

pub(crate) fn verification_series(view: &EtcdView<'_>) -> Option<RestoreTestSeries> {
    let history = view.state.verification.as_ref()?;
    let schedule = verification_schedule(view).ok().flatten();
    Some(RestoreTestSeries::new(
        history,
        schedule.as_ref().map(|it| timetable_of(view, it)),
    ))
}
