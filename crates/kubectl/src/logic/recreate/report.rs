//! The result for each object, as text and as JSON.

use druid_upgrade::problem::{Diagnostic, Problem};
use druid_util::lines::Line;
use serde::Serialize;

use super::manifest::ObjectId;
use super::problem::RecreateProblem;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum ObjectResult {
    Created,
    Overwritten,
    Unchanged,
    Failed,
}

impl ObjectResult {
    const ALL: [Self; 4] = [
        Self::Created,
        Self::Overwritten,
        Self::Unchanged,
        Self::Failed,
    ];

    fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Overwritten => "overwritten",
            Self::Unchanged => "unchanged",
            Self::Failed => "failed",
        }
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct ObjectReport {
    #[serde(flatten)]
    id: ObjectId,
    pub(crate) result: ObjectResult,
    problems: Vec<Problem>,
}

impl ObjectReport {
    pub(crate) fn new(id: &ObjectId, result: ObjectResult, problems: &[RecreateProblem]) -> Self {
        Self {
            id: id.clone(),
            result,
            problems: problems.iter().map(Diagnostic::problem).collect(),
        }
    }

    pub(crate) fn line(&self) -> Line {
        Line::new(format!("{} {}", self.id, self.result.as_str()))
    }

    pub(crate) fn problem_lines(&self) -> impl Iterator<Item = Line> {
        let level = if self.result == ObjectResult::Failed {
            "error"
        } else {
            "warning"
        };
        self.problems.iter().map(move |problem| {
            Line::new(format!(
                "{level}: {}: {problem}; {}",
                self.id, problem.remedy
            ))
        })
    }
}

pub(crate) fn summary(reports: &[ObjectReport]) -> String {
    let mut parts = Vec::new();
    for result in ObjectResult::ALL {
        let count = reports
            .iter()
            .filter(|report| report.result == result)
            .count();
        if count > 0 {
            parts.push(format!("{count} {}", result.as_str()));
        }
    }
    parts.join(", ")
}
