//! Parses the sidecars' `GET /member` responses, and merges them into the cluster state that querying the members
//! directly would give.

use std::collections::{BTreeMap, BTreeSet};

use druid_upgrade::etcd::cluster::{Alarm, Answer, Answered, ClusterState, Listed};
use druid_upgrade::etcd::member::MemberName;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use thiserror::Error;

/// One member's status and its view of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberAnswer {
    /// The URL at which the sidecar calls its member. It resolves only inside the pod.
    local_url: String,
    member: Answer,
    membership: Answered<Vec<Listed>>,
    alarms: Answered<Vec<Alarm>>,
    /// See [`MemberResponse::api_server_error`].
    pub api_server_error: Option<String>,
}

impl MemberAnswer {
    /// Replaces the local URL in each failure with the member's name, which the user knows.
    fn with_name(mut self, name: &MemberName) -> Self {
        let of_member = match &mut self.member {
            Answer::Silent(why) => Some(why),
            Answer::Status(status) => status.ready.as_mut().err(),
        };
        let failures = [
            of_member,
            why_unknown(&mut self.membership),
            why_unknown(&mut self.alarms),
        ];

        for why in failures.into_iter().flatten() {
            *why = why.replace(&self.local_url, &name.0);
        }
        self
    }
}

fn why_unknown<T>(answered: &mut Answered<T>) -> Option<&mut String> {
    match answered {
        Answered::Known(_) => None,
        Answered::Unknown(why) => Some(why),
    }
}

/// Why a sidecar could not be queried. This does not imply that the member is unhealthy.
#[derive(Debug, Error)]
pub enum AnswerError {
    #[error("invalid response from its sidecar: {0}")]
    Json(#[from] serde_json::Error),
    #[error("its sidecar did not report exactly one member")]
    NotOneMember,
    #[error("{message}")]
    ApiServer { message: String },
    #[error(
        "its sidecar is not druid's and does not report member status; set spec.backup.image to the druid \
         image, or specify the members with --endpoints"
    )]
    OtherSidecar,
    #[error("its sidecar returned HTTP {0}")]
    Status(u16),
}

/// The body of a `/member` response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberResponse {
    /// Has one member.
    #[serde(flatten)]
    pub etcd: ClusterState,
    /// Why the sidecar's last request to the Kubernetes API server got no response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api_server_error: Option<String>,
}

/// Parses a [`MemberResponse`], which may have been proxied by the API server.
pub fn parse_answer(status: u16, body: &[u8]) -> Result<MemberAnswer, AnswerError> {
    if status == 200 {
        let MemberResponse {
            etcd,
            api_server_error,
        } = serde_json::from_slice(body)?;
        let mut members = etcd.members.into_iter();
        return match (members.next(), members.next()) {
            (Some((local_url, member)), None) => Ok(MemberAnswer {
                local_url: local_url.0,
                member,
                membership: etcd.membership,
                alarms: etcd.alarms,
                api_server_error,
            }),
            (Some(_) | None, _) => Err(AnswerError::NotOneMember),
        };
    }
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    // The API server returns a message if the pod is unreachable or missing, or if access is forbidden.
    if let Some(message) = json["message"].as_str() {
        return Err(AnswerError::ApiServer {
            message: message.to_owned(),
        });
    }
    if status == 404 {
        return Err(AnswerError::OtherSidecar);
    }
    Err(AnswerError::Status(status))
}

/// Merges the responses. Returns `None` if there are none.
pub fn merge(answers: BTreeMap<MemberName, MemberAnswer>) -> Option<ClusterState> {
    let mut all = answers.into_iter().map(|(name, answer)| {
        let answer = answer.with_name(&name);
        (name, answer)
    });
    let (name, first) = all.next()?;
    let mut joined = ClusterState {
        members: BTreeMap::from([(name, first.member)]),
        membership: first.membership,
        alarms: first.alarms,
        has_new_pod: false,
    };
    for (name, answer) in all {
        joined.members.insert(name, answer.member);
        joined.membership = match (joined.membership, answer.membership) {
            (it @ Answered::Known(_), _) | (Answered::Unknown(_), it) => it,
        };
        joined.alarms = match (joined.alarms, answer.alarms) {
            (Answered::Known(some), Answered::Known(more)) => {
                let all: BTreeSet<_> = some.into_iter().chain(more).collect();
                Answered::Known(all.into_iter().collect())
            }
            (it @ Answered::Known(_), Answered::Unknown(_)) | (Answered::Unknown(_), it) => it,
        };
    }
    Some(joined)
}

#[cfg(test)]
mod tests {
    use druid_upgrade::etcd::cluster::AlarmKind;
    use druid_upgrade::etcd::member::MemberId;
    use serde_json::json;

    use super::*;

    fn name(text: &str) -> MemberName {
        MemberName(text.to_owned())
    }

    fn alarm(member: u64) -> Alarm {
        Alarm {
            member: MemberId(member),
            kind: AlarmKind::NoSpace,
        }
    }

    fn silent(why: &str) -> ClusterState {
        ClusterState {
            members: [(
                name("http://main-local:2379"),
                Answer::Silent(why.to_owned()),
            )]
            .into(),
            membership: Answered::Unknown(why.to_owned()),
            alarms: Answered::Unknown(why.to_owned()),
            has_new_pod: false,
        }
    }

    fn knowing(alarms: &[u64]) -> ClusterState {
        let listed = Listed {
            id: MemberId(1),
            name: name("main-0"),
            learner: false,
        };
        ClusterState {
            membership: Answered::Known(vec![listed]),
            alarms: Answered::Known(alarms.iter().map(|it| alarm(*it)).collect()),
            ..silent("hangs")
        }
    }

    fn over_http(etcd: &ClusterState) -> MemberAnswer {
        parse_answer(200, &serde_json::to_vec(etcd).unwrap()).unwrap()
    }

    #[test]
    fn response_round_trips() {
        for etcd in [silent("refused"), knowing(&[1])] {
            let read = over_http(&etcd);
            assert_eq!(Some(&read.member), etcd.members.values().next());
            assert_eq!(read.membership, etcd.membership);
            assert_eq!(read.alarms, etcd.alarms);
        }
    }

    #[test]
    fn sidecar_error_is_not_an_unresponsive_member() {
        let of = |status, body: &str| {
            parse_answer(status, body.as_bytes())
                .unwrap_err()
                .to_string()
        };
        let forbidden = json!({ "kind": "Status", "message": "pods \"main-0\" is forbidden" });
        assert_eq!(
            of(403, &forbidden.to_string()),
            "pods \"main-0\" is forbidden"
        );
        let missing = json!({ "kind": "Status", "message": "pods \"main-0\" not found" });
        assert_eq!(of(404, &missing.to_string()), "pods \"main-0\" not found");
        assert!(of(404, "404 page not found").contains("spec.backup.image"));
        assert_eq!(of(500, "{}"), "its sidecar returned HTTP 500");
        assert!(of(200, "hello").contains("invalid response"));
        let mut two = silent("a");
        let none = ClusterState {
            members: BTreeMap::new(),
            ..two.clone()
        };
        let other = two.members.values().next().cloned().unwrap();
        two.members.insert(name("b"), other);
        for etcd in [none, two] {
            let body = serde_json::to_string(&etcd).unwrap();
            assert!(of(200, &body).contains("one member"));
        }
    }

    #[test]
    fn merge_prefers_known_values() {
        assert_eq!(merge(BTreeMap::new()), None);
        let message = [
            (name("main-0"), over_http(&silent("first"))),
            (name("main-1"), over_http(&knowing(&[1]))),
            (name("main-2"), over_http(&silent("last"))),
        ];
        let all = merge(message.into()).unwrap();
        assert_eq!(all.membership, knowing(&[]).membership);
        assert_eq!(all.alarms, Answered::Known(vec![alarm(1)]));
        let names: Vec<_> = all.members.keys().map(|it| it.0.as_str()).collect();
        assert_eq!(names, ["main-0", "main-1", "main-2"]);
        assert_eq!(
            all.members[&name("main-2")],
            Answer::Silent("last".to_owned())
        );
    }

    #[test]
    fn merge_deduplicates_alarms() {
        let message = [
            (name("main-0"), over_http(&knowing(&[1, 2]))),
            (name("main-1"), over_http(&knowing(&[2, 3]))),
        ];
        let all = merge(message.into()).unwrap();
        assert_eq!(
            all.alarms,
            Answered::Known(vec![alarm(1), alarm(2), alarm(3)])
        );
    }

    #[test]
    fn failure_names_the_member_instead_of_the_local_url() {
        let response = silent("Status on http://main-local:2379: cannot connect");
        let answer = parse_answer(200, &serde_json::to_vec(&response).unwrap()).unwrap();

        let merged = merge([(name("main-3"), answer)].into()).unwrap();

        let expected = "Status on main-3: cannot connect".to_owned();
        assert_eq!(merged.alarms, Answered::Unknown(expected.clone()));
        assert_eq!(merged.members[&name("main-3")], Answer::Silent(expected));
    }
}
