//! `druid/tests/objects/` checks decoding, decryption and exports against a real API server.

use std::path::Path;
use std::process::Command;

use druid_upgrade::problem::Diagnostic as _;
use serde_json::{Value, json};

use super::*;

fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let mut encoded = vec![number << 3 | 2];
    let mut length = content.len();
    while length >= 0x80 {
        encoded.push(length.to_le_bytes()[0] | 0x80);
        length >>= 7;
    }
    encoded.push(length.to_le_bytes()[0]);
    encoded.extend(content);
    encoded
}

/// Returns an object named `a`, with further encoded fields.
fn protobuf(kind: &str, fields: &[u8]) -> Vec<u8> {
    let type_meta = [field(1, b"v1"), field(2, kind.as_bytes())].concat();
    let object = [&field(1, &field(1, b"a")), fields].concat();
    [b"k8s\0".to_vec(), field(1, &type_meta), field(2, &object)].concat()
}

fn decoded(value: &[u8]) -> Result<Decoded, ObjectProblem> {
    decode(b"", value, &EncryptionKeys::default(), SizeLimit::Enforced)
}

fn key(path: &str) -> ObjectKey<'_> {
    ObjectKey::parse("/", path.as_bytes()).unwrap()
}

#[test]
fn zero_is_kept_only_in_a_pointer_and_an_unknown_field_is_reported() {
    // `replicas` is field 1, and `minReadySeconds` is field 4.
    let found = decoded(&protobuf(
        "ReplicationController",
        &field(2, &[1 << 3, 0, 4 << 3, 0, 15 << 3, 1]),
    ))
    .unwrap();
    assert_eq!(found.object["spec"], json!({ "replicas": 0 }));
    assert_eq!(
        found.problems,
        [ObjectProblem::UnknownField {
            message: "v1.ReplicationControllerSpec",
            number: 15
        }]
    );
}

#[test]
fn unreadable_value_has_a_code_and_is_not_quoted() {
    for (value, code) in [
        (&b"k8s:enc:kms:v1:a:SECRET"[..], "UnsupportedEncoding"),
        (b"\xd9\xd9\xf7SECRET", "UnsupportedEncoding"),
        (b"k8s:enc:aescbc:v1:a:SECRET", "Encrypted"),
        (&protobuf("Future", b"SECRET"), "UnknownKind"),
        (&protobuf("Secret", b"SECRET"), "MalformedValue"),
        (br#"{"metadata":"SECRET"}"#, "MalformedValue"),
        (&vec![b'['; 1 << 20], "MalformedValue"),
        (&vec![b' '; 5 << 20], "MalformedValue"),
    ] {
        let problem = decoded(value).unwrap_err();
        assert_eq!(
            (problem.code(), problem.to_string().contains("SECRET")),
            (code, false)
        );
        let hidden = patch(
            b"/a/secrets/b",
            [None, Some(value)],
            &EncryptionKeys::default(),
            Secrets::Hidden,
            SizeLimit::Enforced,
        );
        assert_eq!((hidden.text.as_str(), hidden.problems.len()), ("", 1));
    }
}

#[test]
fn invalid_keys_and_forged_ciphertexts_are_refused() {
    for provider in ["aescbc", "aesgcm", "secretbox"] {
        let parse = |secret: &str| {
            let keys = json!([{ "name": "a", "secret": secret }]);
            EncryptionKeys::parse(
                &json!({ "resources": [{ "providers": [{ provider: { "keys": keys } }] }] }),
            )
        };
        assert!(parse("AAAA").is_err() && parse("?").is_err());
        let keys = parse(&format!("{:A>44}", "=")).unwrap();
        for length in 0..70 {
            let value = format!("k8s:enc:{provider}:v1:a:{}", "x".repeat(length));
            assert!(
                keys.decrypt(b"", value.as_bytes(), |_| provider != "aescbc")
                    .is_err()
            );
        }
    }
}

#[test]
fn patch_shows_which_value_of_a_secret_has_changed() {
    let [earlier, later] = ["AAAA", "BBBB"].map(|it| {
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "a" }, "data": { "a": "AAAA", "b": it } }).to_string()
    });
    let text = patch(
        b"a",
        [&earlier, &later].map(|it| Some(it.as_bytes())),
        &EncryptionKeys::default(),
        Secrets::Hidden,
        SizeLimit::Enforced,
    )
    .text;
    assert!(
        text.contains("   a: \"<hidden>\"\n-  b: \"<hidden>\"\n+  b: \"<hidden, changed>\"\n"),
        "{text}"
    );
}

#[test]
fn types_and_namespaces_are_selected_as_by_kubectl() {
    let keys = [
        "/namespaces/a",
        "/minions/n",
        "/services/specs/a/s",
        "/services/specs/b/s",
        "/x.io/services/a/k",
        "/ingress/a/i",
    ];
    let crd = json!({ "spec": { "group": "x.io", "names": { "plural": "services", "kind": "Service", "shortNames": ["ksvc"] } } });
    for (line, expected) in [
        ("", "aski"),
        ("all", "s"),
        ("Service", "s"),
        ("no,ksvc", "nk"),
        ("service.v1.x.io", "k"),
        ("svc/s", "s"),
        ("svc t", ""),
        ("services k", "k"),
        ("ingresses.networking.k8s.io", "i"),
        ("ingresses.k8s.io", ""),
    ] {
        let mut query =
            Query::parse(&line.split_whitespace().collect::<Vec<_>>(), Some("a")).unwrap();
        let kept: Vec<_> = keys
            .map(key)
            .into_iter()
            .filter(|it| query.needs(it))
            .collect();
        let resolved = query.resolve(kept.iter().copied(), [crd.clone()].into_iter());
        assert_eq!(resolved.is_err(), line == "ingresses.k8s.io");
        let names: String = kept
            .iter()
            .filter(|it| query.selects(it))
            .map(|it| it.name)
            .collect();
        assert_eq!(names, expected, "{line}");
    }
    for other in [
        "compact_rev_key",
        "/registry/health",
        "/registry/ranges/serviceips",
        "/registry-b/pods/a/b",
    ] {
        assert_eq!(ObjectKey::parse("/registry", other.as_bytes()), None);
    }
}

#[test]
fn label_selectors_have_the_syntax_of_kubectl() {
    let labels = serde_json::from_value(json!({ "a": "1", "x.io/b": "" })).unwrap();
    for (selectors, expected) in [
        (
            ";a;!c;a=1;a == 1,x.io/b=;c!=1;a in (2, 1),c notin(1)",
            Some(true),
        ),
        ("c;!a;a=;c=;a!=1;a,c in (1);a notin (1,2)", Some(false)),
        ("=1;a in (1;a on (1);a=1=2;!a=1;a b;a>1;,", None),
    ] {
        for text in selectors.split(';') {
            assert_eq!(
                text.parse::<LabelSelector>()
                    .ok()
                    .map(|it| it.matches(&labels)),
                expected,
                "{text}"
            );
        }
    }
}

fn custom_resource(spec: &str) -> Vec<u8> {
    let metadata =
        json!({ "uid": "a", "labels": null, "deletionTimestamp": "1970-01-01T00:00:07Z" });
    format!(r#"{{"apiVersion":"x.io/v1","kind":"Thing","metadata":{metadata},"spec":{spec}}}"#)
        .into()
}

#[test]
fn metadata_is_equal_in_json_and_in_protobuf_of_an_unknown_kind() {
    let read = |value: &[u8]| metadata(b"", value, &EncryptionKeys::default()).unwrap();
    let uid_and_deletion = [field(5, b"a"), field(9, &[1 << 3, 7])].concat();

    let found = read(&protobuf("Future", &field(1, &uid_and_deletion)));
    assert_eq!(found.deleted.unwrap().as_second(), 7);
    assert_eq!(found, read(&custom_resource("{}")));
}

#[test]
fn oversized_object_is_decoded_only_on_request() {
    let keys = EncryptionKeys::default();
    let nested = |inner: String| "[".repeat(100) + &inner + &"]".repeat(100);
    let containers = field(2, &field(1, b"a")).repeat(100_000);
    for value in [
        custom_resource(&format!("[{}0]", r#"{"a":1},"#.repeat(100_000))),
        custom_resource(&nested("0,".repeat(100_000) + "0")),
        custom_resource(&nested(json!("a\n".repeat(200_000)).to_string())),
        protobuf("Pod", &field(2, &containers)),
    ] {
        assert_eq!(decoded(&value).err(), Some(ObjectProblem::ObjectTooLarge));
        let change = patch(
            b"",
            [None, Some(&value)],
            &keys,
            Secrets::Shown,
            SizeLimit::Enforced,
        );
        assert_eq!(change.problems, [ObjectProblem::ObjectTooLarge]);

        assert!(metadata(b"", &value, &keys).is_ok());
        assert!(decode(b"", &value, &keys, SizeLimit::Lifted).is_ok());
    }
}

#[test]
fn large_schema_and_large_secret_are_decoded() {
    let properties = r#""propertyName":{"type":"string"},"#.repeat(45_000);
    let schema = r#"{"a":"#.repeat(20) + "0," + &properties + r#""b":0"# + &"}".repeat(20);
    assert!(decoded(&custom_resource(&schema)).is_ok());

    let release = [field(1, b"release"), field(2, &vec![b'{'; 1_400_000])].concat();
    assert!(decoded(&protobuf("Secret", &field(2, &release))).is_ok());
}

#[test]
fn equivalents_of_secrets_and_encrypted_objects_are_hidden() {
    for (kind, content, was_encrypted, is_hidden) in [
        ("InternalSecret", "data", false, true),
        ("ShootState", "spec", true, true),
        ("ExternalSecret", "spec", false, false),
    ] {
        let object = json!({ "kind": kind, content: { "keys": ["swordfish"] } });
        let mut found = Decoded {
            object,
            problems: Vec::new(),
            was_encrypted,
        };
        Secrets::Hidden.redact(&mut found);
        assert_eq!(
            found.object[content]["keys"][0] == "<hidden>",
            is_hidden,
            "{kind}"
        );
    }
}

#[test]
fn a_newer_druid_is_advised_only_for_the_kinds_of_kubernetes() {
    for (api_version, is_advised) in [("node.k8s.io/v9", true), ("route.openshift.io/v1", false)] {
        let problem = ObjectProblem::UnknownKind {
            api_version: api_version.to_owned(),
            kind: "Thing".to_owned(),
        };
        assert_eq!(problem.remedy().contains("newer druid"), is_advised);
    }
}

/// Each fixture sets every field of its kind.
#[test]
#[ignore = "slow: only the fixtures in the Go modules of Kubernetes set every field of every kind"]
fn fixtures_of_kubernetes_decode_to_their_json() {
    for minor in [24, 29, 34, 37] {
        let module = format!("k8s.io/api@v0.{minor}.0");
        let download = Command::new("go")
            .args(["mod", "download", "-json", &module])
            .output()
            .unwrap();
        let download: Value = serde_json::from_slice(&download.stdout).unwrap();
        let files = Path::new(download["Dir"].as_str().unwrap())
            .join("testdata/HEAD")
            .read_dir()
            .unwrap();
        let mut compared = 0;
        for path in files
            .map(|it| it.unwrap().path())
            .filter(|it| it.extension().is_some_and(|it| it == "pb"))
        {
            let expected: Value =
                serde_json::from_slice(&std::fs::read(path.with_extension("json")).unwrap())
                    .unwrap();
            match decoded(&std::fs::read(&path).unwrap()) {
                // The table omits the kinds that are never stored.
                Err(ObjectProblem::UnknownKind { .. }) => continue,
                Err(_) if expected["kind"].is_null() => continue,
                found => assert_eq!(
                    found.unwrap().object.to_string(),
                    expected.to_string(),
                    "{path:?}"
                ),
            }
            compared += 1;
        }
        assert!(compared >= 90, "{module}: {compared}");
    }
}
