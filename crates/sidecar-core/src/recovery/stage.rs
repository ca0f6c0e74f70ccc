//! What the seed is doing while it executes its order. The stage is only displayed, and no decision depends on it.

use std::fmt;

use druid_util::lines::excerpt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Instruction, annotation};

/// The Lease annotation that contains the [`OrderStage`]. The next report or instruction removes it.
pub const STAGE: &str = "druid.gardener.cloud/recovery-stage";

const MAX_ACTIVITY_CHARS: usize = 80;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OrderStage {
    /// For example, "writing the database".
    pub activity: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub percent: Option<u8>,
}

impl OrderStage {
    /// Returns `None` if the annotation is missing or invalid.
    pub fn from_lease(lease: &Value) -> Option<Self> {
        serde_json::from_str(annotation(lease, STAGE)?).ok()
    }

    /// Returns the merge patch that writes this stage, conditional on the resource version of `lease`. Returns `None` if
    /// the Lease already has the stage, or no longer has `instruction`.
    pub fn patch(&self, instruction: &Instruction, lease: &Value) -> Option<Value> {
        let is_instructed = Instruction::from_lease(lease).ok()?.as_ref() == Some(instruction);
        if !is_instructed || Self::from_lease(lease).as_ref() == Some(self) {
            return None;
        }

        let version = lease.pointer("/metadata/resourceVersion");
        let annotations = json!({STAGE: json!(self).to_string()});
        Some(json!({"metadata": {"resourceVersion": version, "annotations": annotations}}))
    }
}

impl fmt::Display for OrderStage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&excerpt(&self.activity, MAX_ACTIVITY_CHARS))?;
        match self.percent {
            Some(percent) => write!(f, ", {percent}%"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lease::annotate;
    use crate::recovery::{Order, OrderProgress};

    #[test]
    fn stage_lasts_until_the_next_report_and_needs_its_instruction() {
        let instruction = Instruction::new("t", Order::Restore);
        let stage = OrderStage {
            activity: "writing the database".to_owned(),
            percent: Some(40),
        };
        let failure = instruction.report(OrderProgress::Failed { why: String::new() });
        let mut lease = Instruction::patch(Some(&instruction), None);

        // A retry can end with the same report as the attempt before it.
        for _attempt in 0..2 {
            let patch = stage.patch(&instruction, &lease).unwrap();
            annotate(&mut lease, &patch);
            let shown = OrderStage::from_lease(&lease).unwrap().to_string();
            assert_eq!(shown, "writing the database, 40%");
            assert_eq!(stage.patch(&instruction, &lease), None);

            let patch = failure.patch(&lease).unwrap();
            annotate(&mut lease, &patch);
            assert_eq!(OrderStage::from_lease(&lease), None);
        }

        let revoked = Instruction::patch(Some(&Instruction::new("t", Order::Hold)), None);
        assert_eq!(stage.patch(&instruction, &revoked), None);
    }
}
