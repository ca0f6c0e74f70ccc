//! The search and the liveness check. The search is breadth-first, so the first violation has a shortest trace.

use std::collections::VecDeque;
use std::fmt::Write as _;

use druid_upgrade::refusal::Refusal;
use druid_upgrade::{Halt, Step, WaitReason};

use crate::key::{Key, KeyMap, KeySet, key};
use crate::model::{Event, ModelState, Setup};

/// The number of fault-free rounds within which every attempt must finish.
const MAX_ROUNDS: usize = 60;

/// Visits every reachable state. Returns the number of states, or a violation with its trace.
pub(crate) fn explore(setup: &Setup) -> Result<usize, String> {
    let start = ModelState::new(setup);
    let mut came_from = KeyMap::default();
    let mut terminating = Terminating::default();
    let mut queue = VecDeque::from([(key(&start), start.clone())]);
    came_from.insert(key(&start), (key(&start), Event::Start));
    while let Some((current, model)) = queue.pop_front() {
        terminating
            .check(&model, setup)
            .map_err(|violation| report(setup, &came_from, current, None, &violation))?;
        for event in model.events() {
            let next = model
                .after(event, setup)
                .map_err(|violation| report(setup, &came_from, current, Some(event), &violation))?;
            let next_key = key(&next);
            if let std::collections::hash_map::Entry::Vacant(new) = came_from.entry(next_key) {
                new.insert((current, event));
                queue.push_back((next_key, next));
            }
        }
    }
    Ok(came_from.len())
}

/// Formats a violation and its trace, including the engine's steps.
fn report(
    setup: &Setup,
    came_from: &KeyMap<(Key, Event)>,
    mut current: Key,
    last: Option<Event>,
    violation: &str,
) -> String {
    let mut trace: Vec<Event> = last.into_iter().collect();
    while let Some((before, event)) = came_from.get(&current) {
        trace.push(*event);
        if *before == current {
            break;
        }
        current = *before;
    }
    trace.reverse();
    let mut model = ModelState::new(setup);
    let mut lines = Vec::new();
    for (at, event) in trace.iter().enumerate() {
        let mut line = format!("  {at:3} {event}");
        if let Ok((next, step)) = model.after_with_step(*event, setup) {
            if let Some(step) = step {
                let _ = write!(line, ": {step}");
            }
            model = next;
        }
        lines.push(line);
    }
    format!("{violation}, after\n{}", lines.join("\n"))
}

/// The states that are known to reach done, or a requested hold, once the faults end and each remedy is applied.
#[derive(Default)]
struct Terminating(KeySet);

impl Terminating {
    fn check(&mut self, model: &ModelState, setup: &Setup) -> Result<(), String> {
        let mut seen = Vec::new();
        let mut model = model.without_history();
        let mut last = None;
        for _ in 0..MAX_ROUNDS {
            let current = key(&model);
            if self.0.contains(&current) {
                self.0.extend(seen);
                return Ok(());
            }
            seen.push(current);
            let (next, shared) = model.fair_round(setup)?;
            let step = &*shared;
            let waits =
                |why: fn(&WaitReason) -> bool| matches!(step, Step::Wait(it) if why(&it.why));
            // Only an upgrade may hold its last member.
            let held = model.targets_new_version()
                && waits(|it| matches!(it, WaitReason::HeldLast { .. }))
                || waits(|it| matches!(it, WaitReason::PausedAfter { .. }));
            let foreign = next.is_broken() && next.has_foreign_failure();
            if let Step::Halt(Halt::StaysDown { member, .. } | Halt::PutBackFailed { member, .. }) =
                step
                && next.is_up(member)
            {
                return Err(format!("{step}, and {member} is up"));
            }
            if matches!(step, Step::Halt(_)) && next.has_unreadable_data() {
                return Err(format!(
                    "{step}, although the member could run on another version"
                ));
            }
            if held || *step == Step::Done {
                self.0.extend(seen);
                return Ok(());
            }
            // The user intervenes only after the engine has stopped and reported why.
            let refuses_image = matches!(step, Step::Refuse(all) if matches!(all[..], [Refusal::ImageUnusable { .. }]));
            let has_stopped = foreign || refuses_image || matches!(step, Step::Halt(_));
            model = if has_stopped { next.remedied() } else { next }.without_history();
            last = Some(shared);
        }
        let last = last.as_deref().unwrap_or(&Step::Done);
        Err(format!("the attempt does not terminate: {last}"))
    }
}
