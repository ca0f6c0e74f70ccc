//! The three encodings of the membership: the database bucket `members` (read by 3.6), the v2 store (read by 3.4 and
//! 3.5), and the first WAL entries.

use druid_upgrade::etcd::member::{MemberId, MemberName};
use serde::Serialize;
use serde_json::{Value, json};

use super::TERM;
use super::identity::{InitialCluster, NewMember};

/// A row of a bucket: key and value.
pub type Row = (Vec<u8>, Vec<u8>);

/// A member in etcd's field order. The ID does not fit into a float.
#[derive(Serialize)]
struct Json<'a> {
    id: u64,
    #[serde(rename = "peerURLs")]
    peer_urls: &'a [String],
    name: &'a str,
}

/// Encodes a member for a database row or a WAL entry. The member publishes its client URLs after it starts.
pub fn json(member: &NewMember) -> String {
    let NewMember {
        id,
        name,
        peer_urls,
    } = member;
    // Serializing strings and a number cannot fail.
    serde_json::to_string(&Json {
        id: id.0,
        peer_urls,
        name: &name.0,
    })
    .unwrap_or_default()
}

/// A row of the bucket `members`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredMember {
    pub id: MemberId,
    pub votes: bool,
}

/// Reads a key of the buckets `members` and `members_removed`.
pub fn id(key: &[u8]) -> Option<MemberId> {
    let digits = std::str::from_utf8(key).ok()?;
    MemberId::from_hex(digits)
}

/// Parses a row of the bucket `members`. Returns `None` if it is malformed.
pub fn stored(key: &[u8], value: &[u8]) -> Option<StoredMember> {
    let value: Value = serde_json::from_slice(value).ok()?;
    let learner = value.as_object()?.get("isLearner");
    Some(StoredMember {
        id: id(key)?,
        votes: learner != Some(&Value::Bool(true)),
    })
}

/// Parses a row of the bucket `members`, including the name and the peer URLs.
pub fn member(key: &[u8], value: &[u8]) -> Option<NewMember> {
    let id = stored(key, value)?.id;
    let value: Value = serde_json::from_slice(value).ok()?;
    let text = |it: &Value| it.as_str().map(str::to_owned);
    let urls = value.get("peerURLs")?.as_array()?.iter();
    Some(NewMember {
        id,
        // An added member has no name until it has run.
        name: MemberName(value.get("name").and_then(text).unwrap_or_default()),
        peer_urls: urls.map(text).collect::<Option<_>>()?,
    })
}

/// Returns the rows of bucket `members` for a restored database, in key order. The buckets `members_removed` and
/// `cluster` stay empty.
pub fn rows(cluster: &InitialCluster) -> Vec<Row> {
    let row = |member: &NewMember| {
        let key = member.id.to_string().into_bytes();
        (key, json(member).into_bytes())
    };
    let mut rows: Vec<Row> = cluster.members().iter().map(row).collect();
    // The hexadecimal IDs are not padded, so key order differs from numeric order.
    rows.sort_unstable();
    rows
}

/// Returns the `meta` rows that record the raft position: `consistent_index` and `term`. A restored database also keeps
/// the compaction marks, but neither `confState` nor `storageVersion`.
pub fn meta_rows(cluster: &InitialCluster) -> [Row; 2] {
    [("consistent_index", cluster.raft_index()), ("term", TERM)]
        .map(|(key, number)| (key.as_bytes().to_vec(), number.to_be_bytes().to_vec()))
}

/// Returns the v2 store with the members, as JSON. This subset of what etcd writes suffices for every version.
pub(super) fn v2_tree(cluster: &InitialCluster) -> String {
    let members = cluster.members().iter().zip(1..);
    let members = members.map(|(member, index)| {
        let path = format!("/0/members/{}", member.id);
        let attributes = json!({ "peerURLs": member.peer_urls }).to_string();
        let leaf = node(
            &format!("{path}/raftAttributes"),
            index,
            &attributes,
            &Value::Null,
        );
        let children = json!({ "raftAttributes": leaf });
        (member.id.to_string(), node(&path, index, "", &children))
    });
    let members = node("/0/members", 1, "", &members.collect());
    let store = node("/0", 0, "", &json!({ "members": members }));
    let keys = node("/1", 0, "", &json!({}));
    let root = node("/", 0, "", &json!({ "0": store, "1": keys }));
    json!({ "Root": root }).to_string()
}

/// Builds a v2 store node. `children` is null for a node with a value.
fn node(path: &str, index: u64, value: &str, children: &Value) -> Value {
    json!({
        "Path": path,
        "CreatedIndex": index,
        "ModifiedIndex": index,
        "ExpireTime": "0001-01-01T00:00:00Z",
        "Value": value,
        "Children": children,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_have_sorted_unpadded_keys_and_etcd_field_order() {
        let flag = "b=http://127.0.0.1:2,a=http://127.0.0.1:1,c=http://127.0.0.1:3,c=http://h:3";
        let cluster = InitialCluster::parse(flag, "tok").unwrap();
        let rows = rows(&cluster);
        assert!(rows.is_sorted() && rows.len() == 3);
        for member in cluster.members() {
            let key = format!("{:x}", member.id.0).into_bytes();
            let (_, value) = rows.iter().find(|row| row.0 == key).unwrap();
            let urls = member.peer_urls.join(r#"",""#);
            let expected = format!(
                r#"{{"id":{},"peerURLs":["{urls}"],"name":"{}"}}"#,
                member.id.0, member.name
            );
            assert_eq!(value, expected.as_bytes());
        }
        let number = |number: u64| number.to_be_bytes().to_vec();
        let meta = [
            (b"consistent_index".to_vec(), number(3)),
            (b"term".to_vec(), number(1)),
        ];
        assert_eq!(meta_rows(&cluster), meta);
    }

    #[test]
    fn v2_store_nests_directories_down_to_the_urls() {
        let cluster = InitialCluster::parse("default=http://localhost:2380", "etcd-cluster");
        let tree: Value = serde_json::from_str(&v2_tree(&cluster.unwrap())).unwrap();
        let member = "/Root/Children/0/Children/members/Children/8e9e05c52164694d";
        let leaf = tree
            .pointer(&format!("{member}/Children/raftAttributes"))
            .unwrap();
        assert_eq!(leaf["Value"], r#"{"peerURLs":["http://localhost:2380"]}"#);
        assert_eq!(leaf["Children"], Value::Null);
        let path = "/0/members/8e9e05c52164694d/raftAttributes";
        assert_eq!(leaf["Path"], path);
        assert_eq!(tree.pointer("/Root/Children/1/Children"), Some(&json!({})));
    }
}
