//! Tests for `credentials`.

use std::fs;

use tempfile::TempDir;

use super::*;

fn env(variables: &[(&str, &Path)]) -> Env {
    let text =
        |(name, path): &(&str, &Path)| ((*name).to_owned(), path.to_str().unwrap().to_owned());
    variables.iter().map(text).collect()
}

fn directory(files: &[(&str, &str)]) -> TempDir {
    let dir = TempDir::new().unwrap();
    for (name, content) in files {
        fs::write(dir.path().join(name), content).unwrap();
    }
    dir
}

const AWS: &str = "AWS_APPLICATION_CREDENTIALS";

const FILES: [(&str, &str); 3] = [
    ("region", "eu-west-1\n"),
    ("accessKeyID", "id\r\n"),
    ("secretAccessKey", "secret\n\n"),
];

#[test]
fn trailing_newlines_are_trimmed() {
    let dir = directory(&FILES);
    let account = S3Account::s3(&env(&[(AWS, dir.path())]), StoreRole::Main).unwrap();
    assert_eq!(account.region, "eu-west-1");
    let key = S3Login::Key {
        id: "id".to_owned(),
        secret: Secret::new("secret".to_owned()),
        session_token: None,
    };
    assert_eq!(account.login, key);
    assert!(account.path_style.is_none() && !account.insecure);
    assert!(!format!("{account:?}").contains("secret\""), "{account:?}");
}

#[test]
fn any_encoding_is_accepted_and_editor_files_are_ignored() {
    let text = |text: &str| text.as_bytes().to_vec();
    let wide = |text: &str| {
        let units = std::iter::once(0xfeff).chain(text.encode_utf16());
        units.flat_map(u16::to_le_bytes).collect::<Vec<u8>>()
    };
    let dir = directory(&FILES);
    let read = || S3Account::s3(&env(&[(AWS, dir.path())]), StoreRole::Main);
    let clean = S3Account {
        path_style: Some(true),
        ..read().unwrap()
    };
    for (name, bytes) in [
        ("s3ForcePathStyle", text("true")),
        ("s3ForcePathStyle", text("True\r\n")),
        ("s3ForcePathStyle", text(" 1")),
        ("s3ForcePathStyle", wide("yes\r\n")),
        ("accessKeyID", text(" id \n")),
        ("region", text("\u{feff}eu-west-1")),
        ("region", wide("eu-west-1\r\n")),
        ("accessKeyID", text("\"id\"\n")),
        (".DS_Store", vec![0x80, 0x81]),
        (".region.swp", vec![0x80, 0x81]),
        ("region~", vec![0x80, 0x81]),
        ("._credentials.json", vec![0x80, 0x81]),
        // Temporary files of editors can have any name.
        ("4913", vec![0x80, 0x81]),
        ("Thumbs.db", vec![0x80, 0x81]),
        ("Copy of region", vec![0x80, 0x81]),
        ("region.kate-swp", vec![0x80, 0x81]),
    ] {
        fs::write(dir.path().join(name), bytes).unwrap();
        assert_eq!(read().as_ref(), Ok(&clean), "{name}");
    }
    fs::write(dir.path().join("region"), b"e\0u\0").unwrap();
    let error = read().unwrap_err().to_string();
    assert!(
        error.contains("region") && error.contains("UTF-8"),
        "{error}"
    );
}

#[test]
fn provider_cli_names_and_formats_are_accepted() {
    let read = |path: &Path| S3Account::s3(&env(&[(AWS, path)]), StoreRole::Main);
    let clean = directory(&FILES);
    let clean = read(clean.path()).unwrap();
    for files in [
        &[
            ("AWS_REGION", "eu-west-1"),
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
        ][..],
        &[
            ("region.txt", "eu-west-1"),
            ("accessKeyId", "id"),
            ("secret-access-key", "secret"),
        ],
        &[(
            "a.json",
            r#"{"Region":"eu-west-1","AccessKeyId":"id","SecretAccessKey":"secret"}"#,
        )],
    ] {
        assert_eq!(read(directory(files).path()).as_ref(), Ok(&clean));
    }
    for file in [
        r#"{"region":"eu-west-1","accessKeyID":"id","secretAccessKey":"secret"}"#,
        "[default]\r\naws_access_key_id = id\r\naws_secret_access_key = secret\r\nregion = eu-west-1\r\n",
        "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=\"secret\"\nAWS_REGION=eu-west-1\n",
        "export AWS_ACCESS_KEY_ID=id # prod\nexport AWS_SECRET_ACCESS_KEY='secret' # old\nAWS_REGION=eu-west-1\n",
        "[default]\naccessKeyID=old\nregion=eu-west-1\n[other]\nregion=us\n[default]\naccessKeyID=id\nsecretAccessKey=secret",
    ] {
        let directory = directory(&[("credentials", file)]);
        let named = read(&directory.path().join("credentials"));
        assert_eq!(named.as_ref(), Ok(&clean), "{file}");
    }
    // A directory where a file is expected.
    let directory = directory(&FILES);
    let named = env(&[("AWS_APPLICATION_CREDENTIALS_JSON", directory.path())]);
    assert_eq!(S3Account::s3(&named, StoreRole::Main), Ok(clean));
}

#[test]
fn json_variable_precedes_json_file_precedes_field_files() {
    let json = |region: &str| {
        format!(
            r#"{{"region":"{region}","accessKeyID":"j","secretAccessKey":"k","s3ForcePathStyle":true,"x":{{}}}}"#
        )
    };
    let dir = directory(&FILES);
    let read =
        |variables: &[(&str, &Path)]| S3Account::s3(&env(variables), StoreRole::Main).unwrap();
    assert_eq!(read(&[(AWS, dir.path())]).region, "eu-west-1");
    fs::write(dir.path().join("any.json"), json("inside")).unwrap();
    assert_eq!(read(&[(AWS, dir.path())]).region, "inside");
    assert!(read(&[(AWS, dir.path())]).path_style.unwrap());
    let file = dir.path().join("other");
    fs::write(&file, json("named")).unwrap();
    let both = [
        (AWS, dir.path()),
        ("AWS_APPLICATION_CREDENTIALS_JSON", &*file),
    ];
    assert_eq!(read(&both).region, "named");
}

#[test]
fn source_store_uses_separate_variables() {
    let dir = directory(&FILES);
    let variable = "SOURCE_AWS_APPLICATION_CREDENTIALS";
    S3Account::s3(&env(&[(variable, dir.path())]), StoreRole::Source).unwrap();
    let error = S3Account::s3(&env(&[(AWS, dir.path())]), StoreRole::Source).unwrap_err();
    assert_eq!(error, CredentialError::NotSet(variable.to_owned()));
    assert!(error.to_string().contains(&format!("{variable}_JSON")));
}

#[test]
fn missing_field_is_reported_with_its_file() {
    for (missing, _) in FILES {
        let dir = directory(&FILES);
        fs::remove_file(dir.path().join(missing)).unwrap();
        let error = S3Account::s3(&env(&[(AWS, dir.path())]), StoreRole::Main).unwrap_err();
        let text = error.to_string();
        assert!(
            text.contains(missing) && text.contains(dir.path().to_str().unwrap()),
            "{text}"
        );
        // An empty file counts as missing.
        fs::write(dir.path().join(missing), "\n").unwrap();
        let again = S3Account::s3(&env(&[(AWS, dir.path())]), StoreRole::Main).unwrap_err();
        assert_eq!(again, error);
    }
    let nowhere = Path::new("/nowhere/at/all");
    let error = S3Account::s3(&env(&[(AWS, nowhere)]), StoreRole::Main).unwrap_err();
    assert!(
        matches!(error, CredentialError::Unreadable { .. }),
        "{error}"
    );
    let dir = directory(&[("x.json", "[1]")]);
    let error = S3Account::s3(&env(&[(AWS, dir.path())]), StoreRole::Main).unwrap_err();
    assert!(matches!(&error, CredentialError::NotJson { path, .. } if path.ends_with("x.json")));
}

#[test]
fn invalid_field_is_reported_without_its_value() {
    let bad = [
        ("s3ForcePathStyle", "must be true or false"),
        ("insecureSkipVerify", "must be true or false"),
        ("requestChecksumCalculation", "must be when_supported or"),
        ("responseChecksumValidation", "must be when_supported or"),
    ];
    for (field, remedy) in bad {
        // Users may paste a secret into the wrong file.
        let dir = directory(&[FILES[0], FILES[1], FILES[2], (field, "hunter2")]);
        let error = S3Account::s3(&env(&[(AWS, dir.path())]), StoreRole::Main).unwrap_err();
        let message = error.to_string();
        assert!(
            message.contains(field) && message.contains(remedy),
            "{message}"
        );
        assert!(!message.contains("hunter2"), "{message}");
    }
    let sse = ("sseCustomerAlgorithm", "AES256");
    let dir = directory(&[
        FILES[0],
        FILES[1],
        FILES[2],
        sse,
        ("sseCustomerKey", "hunter2"),
    ]);
    let error = S3Account::s3(&env(&[(AWS, dir.path())]), StoreRole::Main).unwrap_err();
    assert!(error.to_string().contains("sseCustomerKey"), "{error}");
    assert!(!error.to_string().contains("hunter2"), "{error}");
    let dir = directory(&[FILES[0], FILES[1], FILES[2], sse]);
    assert!(S3Account::s3(&env(&[(AWS, dir.path())]), StoreRole::Main).is_err());
}

#[test]
fn encryption_key_is_accepted_raw_or_in_base64() {
    let plain = "0123456789abcdef0123456789abcdef";
    let base64 = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";
    for key in [plain, base64] {
        let sse = [("sseCustomerAlgorithm", "AES256"), ("sseCustomerKey", key)];
        let dir = directory(&[FILES[0], FILES[1], FILES[2], sse[0], sse[1]]);
        let account = S3Account::s3(&env(&[(AWS, dir.path())]), StoreRole::Main).unwrap();
        assert_eq!(account.sse.unwrap().bytes(), plain.as_bytes());
    }
}

#[test]
fn role_uses_the_adjacent_token_file_and_requires_no_key() {
    let dir = directory(&[
        ("region", "r"),
        ("roleARN", "arn:aws:iam::1:role/x"),
        ("token", "t"),
    ]);
    let account = S3Account::s3(&env(&[(AWS, dir.path())]), StoreRole::Main).unwrap();
    let identity = S3Login::WebIdentity {
        role: "arn:aws:iam::1:role/x".to_owned(),
        token_file: dir.path().join("token"),
    };
    assert_eq!(account.login, identity);
    for (path, token_file) in [
        ("/var/run/token", PathBuf::from("/var/run/token")),
        ("mine", dir.path().join("mine")),
    ] {
        fs::write(dir.path().join("tokenPath"), path).unwrap();
        let account = S3Account::s3(&env(&[(AWS, dir.path())]), StoreRole::Main).unwrap();
        let S3Login::WebIdentity {
            token_file: found, ..
        } = account.login
        else {
            panic!("{account:?}");
        };
        assert_eq!(found, token_file);
    }
    // An access key takes precedence over the role.
    for (name, value) in FILES {
        fs::write(dir.path().join(name), value).unwrap();
    }
    let account = S3Account::s3(&env(&[(AWS, dir.path())]), StoreRole::Main).unwrap();
    assert!(matches!(account.login, S3Login::Key { .. }), "{account:?}");
}

#[test]
fn the_other_providers_have_their_own_fields() {
    let read = |files: &[(&str, &str)], name: &str| {
        let dir = directory(files);
        (env(&[(name, dir.path())]), dir)
    };
    let (abs, _dir) = read(
        &[("storageAccount", "a"), ("storageKey", "aw==")],
        "AZURE_APPLICATION_CREDENTIALS",
    );
    assert_eq!(
        AbsAccount::read(&abs, StoreRole::Main).unwrap().endpoint,
        "https://a.blob.core.windows.net"
    );
    let oss = |endpoint: &str| {
        let fields = [
            ("storageEndpoint", endpoint),
            ("accessKeyID", "i"),
            ("accessKeySecret", "s"),
        ];
        let (oss, _dir) = read(&fields, "ALICLOUD_APPLICATION_CREDENTIALS");
        OssAccount::read(&oss, StoreRole::Main).map(|it| it.endpoint)
    };
    assert_eq!(oss("e").unwrap(), "https://e");
    // The bucket name cannot be prepended to an IP address.
    for ip in ["10.0.0.1", "http://127.0.0.1:80", "https://[::1]"] {
        let message = oss(ip).unwrap_err().to_string();
        assert!(
            message.contains("storageEndpoint") && message.contains("a host name"),
            "{message}"
        );
    }
    let (ocs, _dir) = read(
        &[
            ("endpoint", "e:1"),
            ("region", "r"),
            ("accessKeyID", "i"),
            ("secretAccessKey", "s"),
            ("disableSSL", "true"),
        ],
        "OPENSHIFT_APPLICATION_CREDENTIALS",
    );
    assert_eq!(
        S3Account::ocs(&ocs, StoreRole::Main)
            .unwrap()
            .endpoint
            .unwrap(),
        "http://e:1"
    );
    let ecs: Env = [
        ("ECS_ENDPOINT", "https://e"),
        ("ECS_ACCESS_KEY_ID", "i"),
        ("ECS_SECRET_ACCESS_KEY", "s"),
    ]
    .into_iter()
    .collect();
    assert_eq!(S3Account::ecs(&ecs).unwrap().region, "US-Standard");
    let missing = S3Account::ecs(&Env::default()).unwrap_err();
    assert_eq!(
        missing,
        CredentialError::Variable("ECS_ENDPOINT".to_owned())
    );
}

#[test]
fn swift_credentials_are_read_from_files_or_variables() {
    let common = [
        ("authURL", "http://k/v3"),
        ("domainName", "d"),
        ("tenantName", "t"),
        ("region", "r"),
    ];
    let mut files = common.to_vec();
    files.extend([("username", "u"), ("password", "p")]);
    let dir = directory(&files);
    let with_files = env(&[("OPENSTACK_APPLICATION_CREDENTIALS", dir.path())]);
    let variables = |prefix: &str| -> Env {
        [
            ("OS_AUTH_URL", "http://k/v3"),
            ("OS_USER_DOMAIN_NAME", "d"),
            ("OS_PROJECT_NAME", "t"),
            ("OS_REGION_NAME", "r"),
            ("OS_USERNAME", "u"),
            ("OS_PASSWORD", "p"),
        ]
        .into_iter()
        .map(|(name, value)| (format!("{prefix}{name}"), value))
        .collect()
    };
    let account = SwiftAccount::read(&with_files, StoreRole::Main).unwrap();
    assert_eq!(
        account,
        SwiftAccount::read(&variables(""), StoreRole::Main).unwrap()
    );
    assert_eq!(
        account,
        SwiftAccount::read(&variables("SOURCE_"), StoreRole::Source).unwrap()
    );
    let error = SwiftAccount::read(&variables(""), StoreRole::Source).unwrap_err();
    assert!(error.to_string().contains("SOURCE_OS_"), "{error}");
}

#[test]
fn swift_accepts_credentials_from_the_dashboard() {
    let read = |all: &[(&str, &str)]| {
        let env: Env = all.iter().copied().collect();
        SwiftAccount::read(&env, StoreRole::Main)
    };
    let name = |text: &str| IdOrName::Name(text.to_owned());
    let id = |text: &str| IdOrName::Id(text.to_owned());
    let url = ("OS_AUTH_URL", "https://k:5000/v3");
    let region = ("OS_REGION_NAME", "r");
    let user = read(&[
        url,
        region,
        ("OS_PROJECT_ID", "1"),
        ("OS_PROJECT_NAME", "t"),
        ("OS_USER_DOMAIN_NAME", "Default"),
        ("OS_PROJECT_DOMAIN_ID", "default"),
        ("OS_USERNAME", "u"),
        ("OS_PASSWORD", "a space "),
    ]);
    let expected = SwiftAccount {
        trusted_ca: None,
        auth_url: "https://k:5000/v3".to_owned(),
        region: Some("r".to_owned()),
        login: SwiftLogin::Password {
            user: "u".to_owned(),
            domain: name("Default"),
            password: Secret::new("a space ".to_owned()),
            project: id("1"),
            project_domain: id("default"),
        },
    };
    assert_eq!(user.as_ref(), Ok(&expected));
    // Application credentials require neither a project nor a domain.
    let application = SwiftAccount {
        login: SwiftLogin::Application {
            id: "a".to_owned(),
            secret: Secret::new("s".to_owned()),
        },
        ..expected
    };
    let named = [
        url,
        region,
        ("OS_APPLICATION_CREDENTIAL_ID", "a"),
        ("OS_APPLICATION_CREDENTIAL_SECRET", "s"),
    ];
    assert_eq!(read(&named).as_ref(), Ok(&application));

    let file = "clouds:\n  mine:\n    region_name: r\n    auth_type: v3applicationcredential\n    \
                auth:\n      auth_url: https://k:5000\n      application_credential_id: a\n      \
                application_credential_secret: s\n";
    let directory = directory(&[("clouds.yaml", file)]);
    let path = directory.path().join("clouds.yaml");
    let config = ("OS_CLIENT_CONFIG_FILE", path.to_str().unwrap());
    assert_eq!(read(&[config, ("OS_CLOUD", "mine")]), Ok(application));
    let other = read(&[config, ("OS_CLOUD", "other")]).unwrap_err();
    assert!(other.to_string().contains("OS_CLOUD"), "{other}");
}

#[test]
fn alibaba_standard_variables_are_accepted() {
    let read = |all: &[(&str, &str)]| {
        let env: Env = all.iter().copied().collect();
        OssAccount::read(&env, StoreRole::Main)
    };
    let key = [
        ("ALIBABA_CLOUD_ACCESS_KEY_ID", "i"),
        ("ALIBABA_CLOUD_ACCESS_KEY_SECRET", "s"),
    ];
    for place in [
        ("OSS_REGION", "cn-hangzhou"),
        ("OSS_ENDPOINT", "oss-cn-hangzhou.aliyuncs.com"),
    ] {
        let account = read(&[&key[..], &[place]].concat()).unwrap();
        assert_eq!(account.endpoint, "https://oss-cn-hangzhou.aliyuncs.com");
        assert_eq!(account.region.as_deref(), Some("cn-hangzhou"));
    }
    assert!(matches!(read(&key), Err(CredentialError::NotSet(_))));
}

#[test]
fn google_accepts_a_service_account_or_an_external_identity() {
    let variable = "GOOGLE_APPLICATION_CREDENTIALS";
    for (kind, good) in [
        ("service_account", true),
        ("external_account", true),
        ("authorized_user", true),
        ("somebody", false),
    ] {
        let dir = directory(&[("a", &format!(r#"{{"type":"{kind}"}}"#))]);
        let file = dir.path().join("a");
        let account = GcsAccount::read(&env(&[(variable, &file)]), StoreRole::Main, None);
        assert_eq!(account.is_ok(), good, "{account:?}");
    }
    let emulator = GcsAccount::read(&Env::default(), StoreRole::Main, Some("http://127.0.0.1:1"));
    assert_eq!(emulator.unwrap().login, GcsLogin::None);
    let none = GcsAccount::read(&Env::default(), StoreRole::Main, Some("https://x")).unwrap_err();
    assert_eq!(none, CredentialError::Variable(variable.to_owned()));
}

#[test]
fn aws_default_credential_sources_are_the_fallback() {
    let variables = |all: &[(&str, &str)]| all.iter().copied().collect::<Env>();
    let read = |all: &[(&str, &str)]| S3Account::s3(&variables(all), StoreRole::Main);
    let key = ("AWS_ACCESS_KEY_ID", "id");
    let account = read(&[key, ("AWS_REGION", "eu-west-1")]).unwrap();
    assert_eq!(account.region, "eu-west-1");
    assert_eq!(account.login, S3Login::Usual { machine: false });
    let missing = CredentialError::Variable("AWS_REGION".to_owned());
    assert_eq!(read(&[key]), Err(missing));

    let home = TempDir::new().unwrap();
    fs::create_dir(home.path().join(".aws")).unwrap();
    let config = "[default]\nregion = eu-west-2\r\n[profile a]\nregion=eu-west-3\n";
    fs::write(home.path().join(".aws/config"), config).unwrap();
    let home = ("HOME", home.path().to_str().unwrap());
    assert_eq!(read(&[home]).unwrap().region, "eu-west-2");
    assert_eq!(
        read(&[home, ("AWS_PROFILE", "a")]).unwrap().region,
        "eu-west-3"
    );

    // Instance metadata is opt-in.
    let machine = |all: &[(&str, &str)]| {
        let login = read(&[&[home], all].concat()).unwrap().login;
        login == S3Login::Usual { machine: true }
    };
    let address = ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://127.0.0.1:9");
    assert!(!machine(&[]));
    assert!(machine(&[address]));
    assert!(machine(&[("AWS_EC2_METADATA_DISABLED", "false")]));
    assert!(!machine(&[address, ("AWS_EC2_METADATA_DISABLED", "true")]));
}

#[test]
fn azure_and_google_default_credential_sources_are_the_fallback() {
    let variables = |all: &[(&str, &str)]| all.iter().copied().collect::<Env>();
    let azure = |all: &[(&str, &str)]| AbsAccount::read(&variables(all), StoreRole::Main);
    let key = |name: &str, endpoint: &str| AbsAccount {
        name: name.to_owned(),
        login: AbsLogin::Key(Secret::new("a2V5==".to_owned())),
        endpoint: endpoint.to_owned(),
    };
    let text = "DefaultEndpointsProtocol=https;AccountName=a;AccountKey=a2V5==;EndpointSuffix=core.chinacloudapi.cn";
    let connection = azure(&[("AZURE_STORAGE_CONNECTION_STRING", text)]);
    assert_eq!(
        connection,
        Ok(key("a", "https://a.blob.core.chinacloudapi.cn"))
    );
    let emulator = "AccountName=a;AccountKey=a2V5==;BlobEndpoint=http://127.0.0.1:10000/a/;";
    let emulator = azure(&[("AZURE_STORAGE_CONNECTION_STRING", emulator)]);
    assert_eq!(emulator, Ok(key("a", "http://127.0.0.1:10000/a")));
    let signature = "BlobEndpoint=https://a.blob.core.windows.net;SharedAccessSignature=sv=1&sig=2";
    let signature = azure(&[("AZURE_STORAGE_CONNECTION_STRING", signature)]).unwrap();
    assert_eq!(signature.name, "a");
    let expected = AbsLogin::Signature(Secret::new("sv=1&sig=2".to_owned()));
    assert_eq!(signature.login, expected);
    let account = ("AZURE_STORAGE_ACCOUNT", "b");
    let with_key = azure(&[account, ("AZURE_STORAGE_KEY", "a2V5==")]);
    assert_eq!(with_key, Ok(key("b", "https://b.blob.core.windows.net")));
    let managed = ("AZURE_TOKEN_CREDENTIALS", "ManagedIdentityCredential");
    for (all, machine) in [(&[account][..], false), (&[account, managed], true)] {
        assert_eq!(azure(all).unwrap().login, AbsLogin::Usual { machine });
    }
    assert!(matches!(azure(&[managed]), Err(CredentialError::NotSet(_))));

    let home = TempDir::new().unwrap();
    let gcloud = home.path().join(".config/gcloud");
    fs::create_dir_all(&gcloud).unwrap();
    let home = ("HOME", home.path().to_str().unwrap());
    let google = |all: &[(&str, &str)]| GcsAccount::read(&variables(all), StoreRole::Main, None);
    assert!(google(&[home]).is_err());
    let emulator = google(&[("STORAGE_EMULATOR_HOST", "127.0.0.1:1")]).unwrap();
    assert_eq!(emulator.login, GcsLogin::None);
    assert_eq!(emulator.endpoint.as_deref(), Some("http://127.0.0.1:1"));
    let host = ("GCE_METADATA_HOST", "127.0.0.1:1");
    assert_eq!(google(&[home, host]).unwrap().login, GcsLogin::Machine);
    let file = gcloud.join("application_default_credentials.json");
    fs::write(file, r#"{"type":"authorized_user"}"#).unwrap();
    let login = google(&[home]).unwrap().login;
    assert!(matches!(login, GcsLogin::Credential(_)), "{login:?}");
}

#[test]
fn gcs_endpoint_overrides_match_the_google_clients() {
    let google = |endpoint: &str, file: &str, beside: &str| {
        let dir = directory(&[("a.json", file), ("storageAPIEndpoint", beside)]);
        let env = env(&[("GOOGLE_APPLICATION_CREDENTIALS", &dir.path().join("a.json"))]);
        let given = Some(endpoint).filter(|it| !it.is_empty());
        GcsAccount::read(&env, StoreRole::Main, given)
            .unwrap()
            .endpoint
    };
    let account = r#"{"type":"service_account"}"#;
    let elsewhere = r#"{"type":"service_account","universe_domain":"example.cloud"}"#;
    let regional = "https://storage.me-central2.rep.googleapis.com";
    let path = format!("{regional}/storage/v1/");
    for (endpoint, file, beside, expected) in [
        ("", account, "", None),
        (path.as_str(), account, "", Some(regional)),
        ("", account, path.as_str(), Some(regional)),
        (regional, elsewhere, "https://other", Some(regional)),
        ("", elsewhere, "", Some("https://storage.example.cloud")),
        (
            "http://127.0.0.1:1/storage/v1",
            account,
            "",
            Some("http://127.0.0.1:1"),
        ),
    ] {
        assert_eq!(
            google(endpoint, file, beside).as_deref(),
            expected,
            "{endpoint}"
        );
    }
}

#[test]
fn alibaba_region_is_derived_from_the_endpoint() {
    let alibaba = |endpoint: &str| {
        let fields = [
            ("storageEndpoint", endpoint),
            ("accessKeyID", "i"),
            ("accessKeySecret", "s"),
        ];
        let dir = directory(&fields);
        let env = env(&[("ALICLOUD_APPLICATION_CREDENTIALS", dir.path())]);
        OssAccount::read(&env, StoreRole::Main).unwrap().region
    };
    for (endpoint, region) in [
        ("oss-cn-hangzhou.aliyuncs.com", Some("cn-hangzhou")),
        (
            "https://oss-eu-central-1-internal.aliyuncs.com/",
            Some("eu-central-1"),
        ),
        ("oss-accelerate.aliyuncs.com", None),
        ("backups.example.com", None),
    ] {
        assert_eq!(alibaba(endpoint).as_deref(), region, "{endpoint}");
    }
}

#[test]
fn keystone_url_version_is_optional() {
    let keystone = |address: &str| {
        let fields = [
            ("authURL", address),
            ("domainName", "d"),
            ("tenantName", "t"),
            ("username", "u"),
            ("password", " a space \n"),
        ];
        let dir = directory(&fields);
        SwiftAccount::read(
            &env(&[("OPENSTACK_APPLICATION_CREDENTIALS", dir.path())]),
            StoreRole::Main,
        )
    };
    for address in [
        "https://k:5000",
        "https://k:5000/",
        "https://k:5000/v3/",
        "https://k:5000/v2.0",
    ] {
        let account = keystone(address).unwrap();
        assert_eq!(account.auth_url, "https://k:5000/v3");
        // Spaces in a password are significant.
        let password = Secret::new(" a space ".to_owned());
        let found = match account.login {
            SwiftLogin::Password { password, .. } => password,
            SwiftLogin::Application { .. } | SwiftLogin::NamedApplication { .. } => {
                panic!("{address}")
            }
        };
        assert_eq!(found, password);
    }
}

#[test]
fn saved_secret_manifest_is_decoded() {
    let read = |manifest: &str| {
        let dir = directory(&[("secret", manifest)]);
        S3Account::s3(&env(&[(AWS, &dir.path().join("secret"))]), StoreRole::Main)
    };
    let yaml = "apiVersion: v1\nkind: Secret\nmetadata: {name: s3}\n\
        data:\n  region: ZXU=\n  accessKeyID: aWQ=\nstringData:\n  secretAccessKey: secret\n";
    let json = r#"{"kind": "Secret", "data": {"region": "ZXU=", "accessKeyID": "aWQ=", "secretAccessKey": "c2VjcmV0"}}"#;

    let from_yaml = read(yaml).unwrap();
    assert_eq!(from_yaml.region, "eu");
    assert_eq!(from_yaml.login, read(json).unwrap().login);

    let error = read(&json.replace("c2VjcmV0", "plain!"))
        .unwrap_err()
        .to_string();
    assert!(
        error.ends_with("secretAccessKey cannot be read: the value is not base64-encoded text"),
        "{error}"
    );
}

const SECRET: &str = "apiVersion: v1\ndata:\n  accessKeyID: aWQ=\n  region: ZXU=\n  secretAccessKey: c2VjcmV0\nkind: Secret\n";
const ETCD: &str = "apiVersion: druid.gardener.cloud/v1alpha1\nkind: Etcd\nspec: {replicas: 3}\n";

fn s3_from_file(text: &str) -> Result<S3Account, CredentialError> {
    let dir = directory(&[("file", text)]);
    S3Account::s3(&env(&[(AWS, &dir.path().join("file"))]), StoreRole::Main)
}

fn list_of(objects: &[&str]) -> String {
    let items: Vec<_> = objects
        .iter()
        .map(|object| object.trim_end().replace('\n', "\n  "))
        .collect();
    format!(
        "apiVersion: v1\nitems:\n- {}\nkind: List\n",
        items.join("\n- ")
    )
}

#[test]
fn only_secret_of_a_list_or_of_several_documents_is_decoded() {
    let expected = s3_from_file(SECRET).unwrap().login;

    for text in [
        list_of(&[SECRET]),
        list_of(&[ETCD, SECRET]),
        format!("{SECRET}---\n{ETCD}"),
        format!("---\n{ETCD}---\n# credentials\n{SECRET}---\n"),
        list_of(&[SECRET]).replace('\n', "\r\n"),
    ] {
        let account = s3_from_file(&text).unwrap();
        assert_eq!(
            (account.region.as_str(), &account.login),
            ("eu", &expected),
            "{text}"
        );
    }
}

#[test]
fn manifest_in_a_directory_is_decoded() {
    let json = r#"{"kind": "Secret", "data": {"region": "ZXU=", "accessKeyID": "aWQ=", "secretAccessKey": "c2VjcmV0"}}"#;
    let dir = directory(&[("secret.json", json)]);

    let account = S3Account::s3(&env(&[(AWS, dir.path())]), StoreRole::Main);

    assert_eq!(account, s3_from_file(SECRET));
}

#[test]
fn comment_character_is_part_of_a_value_unless_it_follows_an_unquoted_space() {
    let region = |value: &str| {
        let text = format!("region={value}\naccessKeyID=id\nsecretAccessKey=secret\n");
        let dir = directory(&[("file", &text)]);
        let fields = Fields::at(AWS.to_owned(), dir.path().join("file")).unwrap();
        fields.need("region").unwrap()
    };

    assert_eq!(
        ["a#b;c", "'a #b'", "a #b"].map(region),
        ["a#b;c", "a #b", "a"]
    );
}

#[test]
fn json_credentials_may_have_an_ignored_key_named_kind() {
    let text =
        r#"{"kind": "backup", "region": "eu", "accessKeyID": "id", "secretAccessKey": "secret"}"#;

    assert_eq!(s3_from_file(text).unwrap().region, "eu");
}

#[test]
fn unusable_file_is_refused_in_its_own_format() {
    for (text, cause) in [
        (ETCD.to_owned(), "it has no Secret"),
        (
            "apiVersion: v1\nitems: []\nkind: List\n".to_owned(),
            "it has no Secret",
        ),
        (list_of(&[SECRET, SECRET]), "it has 2 Secrets"),
        (format!("{SECRET}---\n{SECRET}"), "it has 2 Secrets"),
        (SECRET.replace("  region", "\tregion"), "found a tab"),
        (
            r#"{"kind": "Secret", "data": {"secretAccessKey": "c2VjcmV0""#.to_owned(),
            "manifest: line",
        ),
        (
            "region=eu\n[default\nsecretAccessKey=c2VjcmV0".to_owned(),
            "NAME=VALUE lines",
        ),
        (SECRET.replace("kind: Secret\n", ""), "it has no Secret"),
        (SECRET.replace("kind:", "kind"), "manifest: line"),
        (
            "region=eu\nstray\nsecretAccessKey=c2VjcmV0".to_owned(),
            "NAME=VALUE lines: invalid syntax at line 2",
        ),
        (
            "\"region\": \"eu\",\n\"secretAccessKey\": \"c2VjcmV0=\"".to_owned(),
            "NAME=VALUE lines: invalid syntax at line 1",
        ),
        (
            "[prod]\nregion=eu\nsecretAccessKey=c2VjcmV0".to_owned(),
            "it has no [default] section",
        ),
    ] {
        let message = s3_from_file(&text).unwrap_err().to_string();
        assert!(message.contains(cause), "{text}: {message}");
        assert!(!message.contains("c2VjcmV0"), "{message}");
    }
}
