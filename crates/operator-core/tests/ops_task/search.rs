//! Searches every order of events, with a crash at every point. Tasks must finish one at a time and in order, with one
//! snapshot per success.

use std::collections::BTreeSet;

use druid_operator_core::ops_task::State;

use super::model::{Activity, AttemptFault, LIMIT, ModelState, ReconcileFault, at};

/// The time by which everything must have finished, in milliseconds.
const HORIZON: i64 = 4 * LIMIT * 1000;

#[derive(Clone, Debug)]
enum Event {
    Reconcile(usize, ReconcileFault),
    Meet(usize, AttemptFault),
    Dies { served: bool },
    Unready,
    Delete(usize),
    Wait(i64),
}

fn events(model: &ModelState) -> Vec<Event> {
    let mut events = Vec::new();
    let faulty = model.faults > 0;
    for index in 0..model.objects.len() {
        if !model.objects[index].there {
            continue;
        }
        if let Activity::Tries(_) = model.works[index] {
            events.push(Event::Meet(index, AttemptFault::Does));
            if faulty {
                let bad = [
                    AttemptFault::DoesUnheard,
                    AttemptFault::Nobody,
                    AttemptFault::SaysNo,
                ];
                events.extend(bad.map(|meets| Event::Meet(index, meets)));
            }
        }
        let decision = model.decided(index);
        if decision.status.is_some() || decision.act.is_some() {
            events.push(Event::Reconcile(index, ReconcileFault::Well));
            if faulty {
                let bad = [ReconcileFault::DiesWritten, ReconcileFault::DiesActed];
                events.extend(bad.map(|how| Event::Reconcile(index, how)));
            }
        }
        if faulty && !model.objects[index].deleting {
            events.push(Event::Delete(index));
        }
    }
    if faulty {
        events.extend([Event::Dies { served: false }, Event::Dies { served: true }]);
        if model.ready {
            events.push(Event::Unready);
        }
    }
    let mut waits = wakeups(model)
        .into_iter()
        .min()
        .into_iter()
        .collect::<Vec<_>>();
    if model.waits > 0 {
        waits.extend([900, LIMIT * 1000].map(|it| model.now + it));
    }
    // An attempt does not outlive its deadline.
    let until = model.works.iter().filter_map(Activity::deadline).min();
    waits.retain(|it| *it <= until.unwrap_or(HORIZON));
    events.extend(waits.into_iter().map(|it| Event::Wait(it - model.now)));
    events
}

/// Returns the next requeue time, excluding the TTL of finished tasks.
fn wakeups(model: &ModelState) -> Vec<i64> {
    let there = (0..model.objects.len()).filter(|it| !model.is_over(*it));
    let again = there.filter_map(|it| model.decided(it).requeue_at);
    let since = again.map(|it| it.as_millisecond() - at(0).as_millisecond());
    since.filter(|it| *it > model.now).collect()
}

fn after(model: &ModelState, event: &Event) -> ModelState {
    let mut next = model.clone();
    let mut fault = true;
    match event {
        Event::Reconcile(index, how) => {
            fault = *how != ReconcileFault::Well;
            next.reconcile(*index, *how);
        }
        Event::Meet(index, meets) => {
            fault = *meets != AttemptFault::Does;
            next.meet(*index, *meets);
        }
        Event::Dies { served } => next.die(*served),
        Event::Unready => next.ready = false,
        Event::Delete(index) => next.delete(*index),
        Event::Wait(milliseconds) => {
            fault = false;
            let foreseen = wakeups(model).contains(&(model.now + milliseconds));
            next.waits -= u32::from(!foreseen);
            next.now += milliseconds;
        }
    }
    if fault {
        next.faults -= 1;
    }
    next
}

fn check(before: &ModelState, event: &Event, model: &ModelState) {
    let mut under_way = 0;
    for index in 0..model.objects.len() {
        let (was, is) = (before.state(index), model.state(index));
        let reported = || format!("{event:?}: {was:?} -> {is:?} of {index} in {model:?}");
        if let Some(was) = was.filter(|it| it.is_end()) {
            assert_eq!(Some(was), is, "{}", reported());
        }
        assert!(was.is_none() || is.is_some(), "{}", reported());
        under_way += usize::from(matches!(model.works[index], Activity::Tries(_)));
        let Some(status) = &model.objects[index].status else {
            continue;
        };
        assert!(
            status.last_errors.as_ref().is_none_or(|it| it.len() <= 3),
            "{}",
            reported()
        );
        if is == Some(State::Succeeded) && was != is && !model.prunes {
            let started = status.started_at.as_ref().unwrap().at().unwrap();
            let snapshot = status.result.as_ref().unwrap().snapshot.as_ref().unwrap();
            let created = snapshot
                .name
                .strip_prefix("Full-")
                .unwrap()
                .parse()
                .unwrap();
            assert!(model.snapshots.contains(&created), "{}", reported());
            // The snapshot must not predate the task.
            assert!(at(created) >= started, "{}", reported());
        }
        if is == Some(State::InProgress) && was != is {
            let earlier = (0..index).filter(|it| !before.is_over(*it));
            let waiting: Vec<_> = earlier.filter(|it| !before.objects[*it].deleting).collect();
            assert!(waiting.is_empty(), "out of order: {}", reported());
        }
    }
    assert!(under_way <= 1, "two at once: {model:?}");
}

/// Checks that without further faults every task finishes and the operator retains no state.
fn ends(model: &ModelState) -> ModelState {
    let mut model = model.clone();
    for _ in 0..60 {
        let mut again = Vec::new();
        for index in 0..model.objects.len() {
            if !model.objects[index].there {
                continue;
            }
            if let Activity::Tries(_) = model.works[index] {
                model.meet(index, AttemptFault::Does);
            }
            for _ in 0..6 {
                let decision = model.decided(index);
                let idle = decision.status.is_none() && decision.act.is_none();
                again.extend(model.carry_out(index, decision, ReconcileFault::Well));
                if idle {
                    break;
                }
            }
        }
        let over = (0..model.objects.len()).all(|it| model.is_over(it));
        let idle = model.works.iter().all(|it| matches!(it, Activity::Nothing));
        if over && idle {
            return model;
        }
        let next = again.into_iter().map(jiff::Timestamp::as_millisecond).min();
        let since = next.map_or(0, |it| it - at(0).as_millisecond());
        model.now = since.max(model.now + 1);
    }
    panic!("it does not end: {model:?}");
}

/// If all tasks succeed, each has one snapshot. A duplicate is allowed only if a response was lost.
fn well_ended(model: &ModelState) {
    let tasks = model.objects.len();
    let end = ends(model);
    let succeeded = (0..tasks)
        .filter(|it| end.state(*it) == Some(State::Succeeded))
        .count();
    if succeeded == tasks {
        assert_eq!(end.snapshots.len(), succeeded + end.unreported, "{end:?}");
    }
}

fn search(start: ModelState) -> usize {
    let mut seen = BTreeSet::from([format!("{start:?}")]);
    let mut todo = vec![start];
    let mut ended = BTreeSet::new();
    while let Some(model) = todo.pop() {
        if ended.insert(model.without_allowances()) {
            well_ended(&model);
        }
        for event in events(&model) {
            let next = after(&model, &event);
            check(&model, &event, &next);
            if seen.insert(format!("{next:?}")) {
                todo.push(next);
            }
        }
    }
    seen.len()
}

#[test]
fn one_task_always_finishes() {
    for (faults, waits, least) in [(2, 1, 20_000), (3, 0, 15_000)] {
        let states = search(ModelState::new(1, faults, waits));
        assert!(states > least, "{states}");
    }
}

#[test]
fn two_tasks_always_finish_in_order() {
    let states = search(ModelState::new(2, 1, 0));
    assert!(states > 25_000, "{states}");
}

#[test]
fn task_finishes_under_an_older_crd() {
    let states = search(ModelState {
        prunes: true,
        ..ModelState::new(1, 3, 0)
    });
    assert!(states > 10_000, "{states}");
}
