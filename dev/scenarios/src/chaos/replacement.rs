//! Replaces the member of a lost node, as an administrator would: with a `replaceMember` task, and with another one if
//! a concurrent fault makes the task fail.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::RunLog;
use super::environment::Environment;
use super::fault_admission::Health;
use super::observed::{Member, ObservedObjects, is_over};
use super::requests::task_with_config;

const RETRY_DELAY: Duration = Duration::from_secs(15);

pub(super) fn task(name: &str, member: &Member) -> Value {
    task_with_config(
        name,
        &json!({ "replaceMember": { "member": member.name() } }),
    )
}

#[derive(Default)]
pub(super) struct Replacement {
    /// The lost member, and when its next task is due.
    pending: Option<(Member, Instant)>,
    finished_tasks: u32,
}

impl Replacement {
    pub(super) fn request(&mut self, member: Member) {
        self.pending = Some((member, Instant::now()));
    }

    /// Returns which member still has to be replaced.
    pub(super) fn missing(&self) -> Option<String> {
        let (member, _) = self.pending.as_ref()?;
        Some(format!("{} has not been replaced", member.name()))
    }

    pub(super) fn go_on(
        &mut self,
        environment: &Environment,
        seen: &ObservedObjects,
        log: &mut RunLog,
    ) {
        let Some((member, due)) = &mut self.pending else {
            return;
        };
        let name = format!("replace-{}", self.finished_tasks + 1);
        match seen.state(&name) {
            None if *due <= Instant::now() => {
                // A member can still join after its task has timed out.
                if seen.health().contains(&(member.ordinal, Health::Healthy)) {
                    self.pending = None;
                } else if environment.apply(&[task(&name, member)]).is_ok() {
                    log.say(&format!(
                        "created: {name}, which replaces {}",
                        member.name()
                    ));
                }
            }
            Some(state) if is_over(state) => {
                log.say(&format!("{state}: {name}: {}", seen.reason(&name)));
                self.finished_tasks += 1;
                *due = Instant::now() + RETRY_DELAY;
                if state == "Succeeded" {
                    self.pending = None;
                }
            }
            None | Some(_) => {}
        }
    }
}
