//! Breadth-first search, so that the first violation found has the shortest way to it.

use std::collections::VecDeque;
use std::fmt::Write as _;

use druid_upgrade::refusal::Refusal;
use druid_upgrade::{Halt, Step, WaitReason};

use crate::key::{Key, KeyMap, KeySet, key};
use crate::model::{ModelState, Move, Setup};

/// Rounds after which a world without faults has to have come to an end.
const ROUNDS: usize = 60;

/// Searches everything that can be reached; the number of states, or the shortest way to a
/// violation.
pub(crate) fn explore(setup: &Setup) -> Result<usize, String> {
    let start = ModelState::new(setup);
    let mut came_from = KeyMap::default();
    let mut ends = Terminating::default();
    let mut queue = VecDeque::from([(key(&start), start.clone())]);
    came_from.insert(key(&start), (key(&start), Move::Start));
    while let Some((here, model)) = queue.pop_front() {
        ends.check(&model, setup)
            .map_err(|what| report(setup, &came_from, here, None, &what))?;
        for what in model.moves() {
            let next = model
                .after(what, setup)
                .map_err(|violation| report(setup, &came_from, here, Some(what), &violation))?;
            let there = key(&next);
            if let std::collections::hash_map::Entry::Vacant(new) = came_from.entry(there) {
                new.insert((here, what));
                queue.push_back((there, next));
            }
        }
    }
    Ok(came_from.len())
}

/// What was broken, and the way there, with what the engine said on it.
fn report(
    setup: &Setup,
    came_from: &KeyMap<(Key, Move)>,
    mut here: Key,
    last: Option<Move>,
    what: &str,
) -> String {
    let mut way: Vec<Move> = last.into_iter().collect();
    while let Some((before, by)) = came_from.get(&here) {
        way.push(*by);
        if *before == here {
            break;
        }
        here = *before;
    }
    way.reverse();
    let mut model = ModelState::new(setup);
    let mut lines = Vec::new();
    for (at, by) in way.iter().enumerate() {
        let mut line = format!("  {at:3} {by}");
        if let Ok((next, message)) = model.after_saying(*by, setup) {
            if let Some(message) = message {
                let _ = write!(line, ": {message}");
            }
            model = next;
        }
        lines.push(line);
    }
    format!("{what}, after\n{}", lines.join("\n"))
}

/// The states that are known to reach done, or a requested hold, once the faults end and each remedy is applied.
#[derive(Default)]
struct Terminating(KeySet);

impl Terminating {
    fn check(&mut self, model: &ModelState, setup: &Setup) -> Result<(), String> {
        let mut seen = Vec::new();
        let mut model = model.unburdened();
        let mut last = None;
        for _ in 0..ROUNDS {
            let here = key(&model);
            if self.0.contains(&here) {
                self.0.extend(seen);
                return Ok(());
            }
            seen.push(here);
            let (next, shared) = model.fair(setup)?;
            let step = &*shared;
            let waits =
                |why: fn(&WaitReason) -> bool| matches!(step, Step::Wait(it) if why(&it.why));
            // The way back holds nobody.
            let held = model.goes_up() && waits(|it| matches!(it, WaitReason::HeldLast { .. }))
                || waits(|it| matches!(it, WaitReason::PausedAfter { .. }));
            let foreign = next.is_broken() && next.has_foreign_failure();
            if let Step::Halt(Halt::StaysDown { member, .. } | Halt::PutBackFailed { member, .. }) =
                step
                && next.is_up(member)
            {
                return Err(format!("{step}, and {member} is up"));
            }
            if matches!(step, Step::Halt(_)) && next.is_on_data_that_it_cannot_read() {
                return Err(format!("{step}, and it could run as another release"));
            }
            if held || *step == Step::Done {
                self.0.extend(seen);
                return Ok(());
            }
            // A person intervenes only where the engine has stopped and reported why.
            let refuses_image = matches!(step, Step::Refuse(all) if matches!(all[..], [Refusal::ImageUnusable { .. }]));
            let has_stopped = foreign || refuses_image || matches!(step, Step::Halt(_));
            model = if has_stopped { next.remedied() } else { next }.unburdened();
            last = Some(shared);
        }
        let last = last.as_deref().unwrap_or(&Step::Done);
        Err(format!("never comes to an end: {last}"))
    }
}
