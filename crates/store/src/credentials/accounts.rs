//! The account settings of each storage provider.

use std::net::IpAddr;
use std::path::PathBuf;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use druid_common::text;
use druid_util::text::boolean;

use super::endpoint::{alibaba_region, with_scheme};
use super::oss_account::OssAccount;
use super::{CredentialError, Env, Fields, Secret, StoreRole, sdk_defaults, slurp};

/// An account for S3 or an S3-compatible service (ECS, OCS).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct S3Account {
    pub(crate) login: S3Login,
    /// The region that requests are signed for.
    pub(crate) region: String,
    /// The service URL, including the scheme. `None` means AWS.
    pub(crate) endpoint: Option<String>,
    /// Whether to use path-style instead of virtual-hosted-style addressing. If `None`, the endpoint decides.
    pub(crate) path_style: Option<bool>,
    /// Disables certificate verification.
    pub(crate) insecure: bool,
    /// A CA certificate (PEM) to trust in addition to the system CAs.
    pub(crate) trusted_ca: Option<String>,
    /// SSE-C.
    pub(crate) sse: Option<SseKey>,
    /// The key for SSE-KMS. It is set by a flag, because workload identity has no credentials file.
    pub(crate) kms_key: Option<String>,
    /// Whether to use the FIPS endpoint of the region.
    pub(crate) uses_fips: bool,
    /// Whether to use the endpoint of the region that supports IPv6.
    pub(crate) uses_dual_stack: bool,
}

/// A customer-provided key for server-side encryption (SSE-C).
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct SseKey([u8; 32]);

impl SseKey {
    /// The only algorithm that SSE-C supports.
    pub(crate) const ALGORITHM: &str = "AES256";

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// Accepts 32 raw bytes or their base64 encoding. The length distinguishes the two.
    fn of(fields: &Fields) -> Result<Self, CredentialError> {
        let aes = [(Self::ALGORITHM, ())];
        fields.need("sseCustomerAlgorithm")?;
        fields.one_of("sseCustomerAlgorithm", &aes, "must be AES256")?;
        let text = fields.need("sseCustomerKey")?;
        let plain = <[u8; 32]>::try_from(text.as_bytes());
        let decoded = || BASE64_STANDARD.decode(&text).ok()?.try_into().ok();
        let key = plain.ok().or_else(decoded);
        let remedy = "must be 32 bytes, raw or base64-encoded";
        key.map(Self)
            .ok_or_else(|| fields.bad("sseCustomerKey", remedy))
    }
}

impl std::fmt::Debug for SseKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("…")
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum S3Login {
    Key {
        id: String,
        secret: Secret,
        /// Only temporary credentials have a token.
        session_token: Option<Secret>,
    },
    /// Assumes a role with a web identity token.
    WebIdentity {
        role: String,
        /// Read again whenever a token is required.
        token_file: PathBuf,
    },
    /// The default AWS credential chain: variables, a profile or workload identity. Instance metadata is opt-in,
    /// because its address behaves unpredictably outside AWS.
    Usual {
        /// Whether the instance metadata service may be queried.
        machine: bool,
    },
}

impl S3Account {
    /// Reads `AWS_APPLICATION_CREDENTIALS`.
    pub(crate) fn s3(env: &Env, store_role: StoreRole) -> Result<Self, CredentialError> {
        const OWN: &str = "AWS_APPLICATION_CREDENTIALS";
        let fields = match Fields::find(env, store_role, OWN)? {
            Some(fields) => fields,
            None if sdk_defaults::aws::is_configured(env) => return Self::usual(env),
            None => {
                return Err(CredentialError::NotSet(format!(
                    "{}{OWN}",
                    store_role.variables()
                )));
            }
        };
        let region = match fields.get("region")? {
            None => sdk_defaults::aws::region(env),
            given => given,
        };
        let region = region.map_or_else(|| fields.need("region"), Ok)?;
        // An access key takes precedence over a role, as in etcd-backup-restore.
        let login = match (fields.get("accessKeyID")?, fields.get("roleARN")?) {
            (None, Some(role)) => S3Login::WebIdentity {
                role,
                token_file: match fields.get("tokenPath")? {
                    Some(path) => fields.beside(&path),
                    None => fields.file("token")?,
                },
            },
            (_, _) => S3Login::Key {
                id: fields.need("accessKeyID")?,
                secret: fields.secret("secretAccessKey")?,
                session_token: fields.get("sessionToken")?.map(Secret),
            },
        };
        let sse = match (
            fields.get("sseCustomerKey")?,
            fields.get("sseCustomerAlgorithm")?,
        ) {
            (None, None) => None,
            (Some(_), _) | (_, Some(_)) => Some(SseKey::of(&fields)?),
        };
        let endpoint = fields.get("endpoint")?;
        let endpoint = endpoint.map(|it| with_scheme(&it, "https"));

        // Users set these fields for servers that reject the AWS SDK's checksums. druid sends none of those.
        let when = [("when_supported", ()), ("when_required", ())];
        let remedy = "must be when_supported or when_required";
        fields.one_of("requestChecksumCalculation", &when, remedy)?;
        fields.one_of("responseChecksumValidation", &when, remedy)?;

        Ok(Self {
            login,
            region,
            path_style: match fields.get("s3ForcePathStyle")? {
                Some(_) => Some(fields.flag("s3ForcePathStyle")?),
                None => sdk_defaults::aws::forces_path_style(env),
            },
            insecure: fields.flag("insecureSkipVerify")?,
            trusted_ca: match fields.get("trustedCaCert")? {
                None => sdk_defaults::aws::ca_bundle(env)?,
                given => given,
            },
            sse,
            kms_key: None,
            uses_fips: sdk_defaults::aws::is_enabled(env, "use_fips_endpoint"),
            uses_dual_stack: sdk_defaults::aws::is_enabled(env, "use_dualstack_endpoint"),
            endpoint,
        })
    }

    /// Uses the default AWS credential chain.
    fn usual(env: &Env) -> Result<Self, CredentialError> {
        let region = sdk_defaults::aws::region(env);
        Ok(Self {
            login: S3Login::Usual {
                machine: sdk_defaults::aws::allows_instance_metadata(env),
            },
            region: region.ok_or_else(|| CredentialError::Variable("AWS_REGION".to_owned()))?,
            endpoint: sdk_defaults::aws::endpoint(env).map(|it| with_scheme(&it, "https")),
            path_style: sdk_defaults::aws::path_style(env),
            insecure: false,
            trusted_ca: sdk_defaults::aws::ca_bundle(env)?,
            sse: None,
            kms_key: None,
            uses_fips: sdk_defaults::aws::is_enabled(env, "use_fips_endpoint"),
            uses_dual_stack: sdk_defaults::aws::is_enabled(env, "use_dualstack_endpoint"),
        })
    }

    /// Reads `OPENSHIFT_APPLICATION_CREDENTIALS`, for the S3 API of OpenShift Container Storage.
    pub(crate) fn ocs(env: &Env, store_role: StoreRole) -> Result<Self, CredentialError> {
        let fields = Fields::read(env, store_role, "OPENSHIFT_APPLICATION_CREDENTIALS")?;
        let scheme = scheme(fields.flag("disableSSL")?);
        Ok(Self {
            login: S3Login::Key {
                id: fields.need("accessKeyID")?,
                secret: fields.secret("secretAccessKey")?,
                session_token: fields.get("sessionToken")?.map(Secret),
            },
            region: fields.need("region")?,
            endpoint: Some(with_scheme(&fields.need("endpoint")?, scheme)),
            path_style: Some(true),
            insecure: fields.flag("insecureSkipVerify")?,
            trusted_ca: None,
            sse: None,
            kms_key: None,
            uses_fips: false,
            uses_dual_stack: false,
        })
    }

    /// Reads `ECS_*` for Dell EMC ECS. These variables have no role prefix, so all stores share one account.
    pub(crate) fn ecs(env: &Env) -> Result<Self, CredentialError> {
        let files = Fields::find(env, StoreRole::Main, "ECS_APPLICATION_CREDENTIALS")?;
        let need = |name: &str, field| {
            if let Some(files) = &files {
                return files.need(field);
            }
            let missing = || CredentialError::Variable(name.to_owned());
            env.get(name).map(str::to_owned).ok_or_else(missing)
        };
        let flag = |name: &str| env.get(name).and_then(boolean).unwrap_or_default();
        let scheme = scheme(flag("ECS_DISABLE_SSL"));
        Ok(Self {
            endpoint: Some(with_scheme(&need("ECS_ENDPOINT", "endpoint")?, scheme)),
            login: S3Login::Key {
                id: need("ECS_ACCESS_KEY_ID", "accessKeyID")?,
                secret: need("ECS_SECRET_ACCESS_KEY", "secretAccessKey").map(Secret)?,
                session_token: None,
            },
            region: "US-Standard".to_owned(),
            path_style: Some(true),
            insecure: flag("ECS_INSECURE_SKIP_VERIFY"),
            trusted_ca: None,
            sse: None,
            kms_key: None,
            uses_fips: false,
            uses_dual_stack: false,
        })
    }
}

fn scheme(plain: bool) -> &'static str {
    if plain { "http" } else { "https" }
}

/// Returns whether the host is an IP address, which cannot be prefixed with a bucket name.
pub(crate) fn is_ip(address: &str) -> bool {
    let address = address.parse::<http::Uri>().ok();
    let host = address.as_ref().and_then(http::Uri::host);
    let ip = host.map(|it| it.trim_matches(['[', ']']).parse::<IpAddr>());
    matches!(ip, Some(Ok(_)))
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AbsAccount {
    pub(crate) name: String,
    pub(crate) login: AbsLogin,
    pub(crate) endpoint: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AbsLogin {
    /// The account's shared key, base64-encoded.
    Key(Secret),
    /// A shared access signature (SAS).
    Signature(Secret),
    /// The default Azure credential chain: a service principal or workload identity.
    Usual {
        /// Whether the instance metadata service may be queried.
        machine: bool,
    },
}

impl AbsAccount {
    /// Reads `AZURE_APPLICATION_CREDENTIALS`, or else the default Azure variables.
    pub(crate) fn read(env: &Env, store_role: StoreRole) -> Result<Self, CredentialError> {
        const OWN: &str = "AZURE_APPLICATION_CREDENTIALS";
        let Some(fields) = Fields::find(env, store_role, OWN)? else {
            let not_set = || CredentialError::NotSet(format!("{}{OWN}", store_role.variables()));
            return Self::usual(env).ok_or_else(not_set);
        };
        let domain = fields.get("domain")?;
        let domain = domain.unwrap_or_else(|| "blob.core.windows.net".to_owned());
        let key = fields.secret("storageKey")?;
        if BASE64_STANDARD.decode(key.reveal()).is_err() {
            let remedy = "must be base64, as displayed by Azure";
            return Err(fields.bad("storageKey", remedy));
        }
        let name = fields.need("storageAccount")?;
        Ok(Self {
            endpoint: format!("https://{name}.{domain}"),
            name,
            login: AbsLogin::Key(key),
        })
    }

    fn usual(env: &Env) -> Option<Self> {
        let found = sdk_defaults::azure::find(env)?;
        let machine = found.machine;
        let secret = |text: &str| Secret::new(text.to_owned());
        Some(Self {
            name: found.account.to_owned(),
            login: match (found.key, found.signature) {
                (Some(key), _) => AbsLogin::Key(secret(key)),
                (None, Some(signature)) => AbsLogin::Signature(secret(signature)),
                (None, None) => AbsLogin::Usual { machine },
            },
            endpoint: found.endpoint,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GcsAccount {
    pub(crate) login: GcsLogin,
    /// The service URL without a path. `None` means Google.
    pub(crate) endpoint: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum GcsLogin {
    /// The content of a credentials file for a service account or an external identity.
    Credential(Secret),
    /// The identity from the GCE or GKE metadata server.
    Machine,
    /// No authentication, for an emulator.
    None,
}

impl GcsAccount {
    /// Reads the file in `GOOGLE_APPLICATION_CREDENTIALS`, or else the default locations. An endpoint without TLS is
    /// treated as an emulator that requires no credentials.
    pub(crate) fn read(
        env: &Env,
        store_role: StoreRole,
        endpoint: Option<&str>,
    ) -> Result<Self, CredentialError> {
        let variable = format!("{}GOOGLE_APPLICATION_CREDENTIALS", store_role.variables());
        let path = env.get(&variable).map(PathBuf::from);
        // etcd-backup-restore reads the endpoint from a file next to the credentials.
        let beside = path.as_ref().map(|it| {
            let directory = if it.is_dir() {
                Some(&**it)
            } else {
                it.parent()
            };
            directory.unwrap_or(it).join("storageAPIEndpoint")
        });
        let beside = beside.and_then(|it| text::read(&it).ok());
        let given = endpoint.or(beside.as_deref()).map(str::trim);
        let given = given.filter(|it| !it.is_empty()).map(google_address);
        let endpoint = given.or_else(|| sdk_defaults::google::emulator(env));
        if endpoint
            .as_ref()
            .is_some_and(|it| it.starts_with("http://"))
        {
            let login = GcsLogin::None;
            return Ok(Self { login, endpoint });
        }
        let Some(path) = path.or_else(|| sdk_defaults::google::file(env)) else {
            let login = GcsLogin::Machine;
            return if sdk_defaults::google::allows_instance_metadata(env) {
                Ok(Self { login, endpoint })
            } else {
                Err(CredentialError::Variable(variable))
            };
        };
        let fields = Fields::at(variable.clone(), path)?;
        fields.need("type")?;
        let words = GOOGLE_TYPES.map(|it| (it, ()));
        fields.one_of(
            "type",
            &words,
            "must be service_account or external_account",
        )?;
        let mut file = Secret(slurp(&variable, &fields.path)?);
        // Gardener's file names the token by a fixed mount path, at which the Secret of another store can be mounted.
        let token = fields.beside("token");
        if let Some(token) = token.to_str().filter(|_| token.is_file()) {
            for fixed in [r#""/var/.gcp/token""#, r#""/var/.source-gcp/token""#] {
                file.0 = file.0.replace(fixed, &serde_json::json!(token).to_string());
            }
        }
        let universe = fields.get("universe_domain")?;
        let universe = universe.filter(|it| it != "googleapis.com");
        Ok(Self {
            login: GcsLogin::Credential(file),
            endpoint: endpoint.or_else(|| Some(format!("https://storage.{}", universe?))),
        })
    }
}

/// `gcloud auth application-default login` writes the last two types.
const GOOGLE_TYPES: [&str; 4] = [
    "service_account",
    "external_account",
    "authorized_user",
    "impersonated_service_account",
];

/// Strips the API path, which Google's clients expect in the endpoint.
fn google_address(address: &str) -> String {
    let address = with_scheme(address, "https");
    let address = address.trim_end_matches('/');
    let paths = ["/storage/v1", "/upload/storage/v1"];
    let bare = paths.iter().find_map(|it| address.strip_suffix(it));
    bare.unwrap_or(address).to_owned()
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SwiftAccount {
    /// The Keystone URL, including `/v3`.
    pub(crate) auth_url: String,
    /// May be `None` if only one region has an object store.
    pub(crate) region: Option<String>,
    pub(crate) login: SwiftLogin,
    /// CA certificates (PEM) to trust in addition to the system CAs.
    pub(crate) trusted_ca: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SwiftLogin {
    Password {
        user: String,
        /// The user's domain.
        domain: IdOrName,
        password: Secret,
        /// The project that owns the container.
        project: IdOrName,
        project_domain: IdOrName,
    },
    /// An application credential, which is bound to one project. Unlike its name, its ID requires no user.
    Application { id: String, secret: Secret },
    NamedApplication {
        name: String,
        user: String,
        domain: IdOrName,
        secret: Secret,
    },
}

/// A reference to an OpenStack domain or project.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum IdOrName {
    Id(String),
    Name(String),
}

impl SwiftAccount {
    /// Reads `OPENSTACK_APPLICATION_CREDENTIALS`, falling back to `OS_*`.
    pub(crate) fn read(env: &Env, store_role: StoreRole) -> Result<Self, CredentialError> {
        let Some(fields) = Fields::find(env, store_role, "OPENSTACK_APPLICATION_CREDENTIALS")?
        else {
            return Self::of_variables(env, store_role);
        };
        let login = match fields.get("applicationCredentialID")? {
            Some(id) => SwiftLogin::Application {
                id,
                secret: fields.secret("applicationCredentialSecret")?,
            },
            None if let Some(name) = fields.get("applicationCredentialName")?
                && fields.get("password")?.is_none() =>
            {
                SwiftLogin::NamedApplication {
                    name,
                    user: fields.need("username")?,
                    domain: fields.need("domainName").map(IdOrName::Name)?,
                    secret: fields.secret("applicationCredentialSecret")?,
                }
            }
            None => SwiftLogin::Password {
                user: fields.need("username")?,
                domain: fields.need("domainName").map(IdOrName::Name)?,
                password: fields.password("password")?,
                project: fields.need("tenantName").map(IdOrName::Name)?,
                project_domain: fields.need("domainName").map(IdOrName::Name)?,
            },
        };
        let region = env.get("OS_REGION_NAME").map(str::to_owned);
        Ok(Self {
            auth_url: keystone_address(&fields.need("authURL")?),
            region: fields.get("region")?.or(region),
            trusted_ca: fields.get("caCert")?,
            login,
        })
    }

    fn of_variables(env: &Env, store_role: StoreRole) -> Result<Self, CredentialError> {
        let prefix = store_role.variables();
        let cloud = sdk_defaults::openstack::cloud(env, prefix)?;
        let name = |name: &str| format!("{prefix}{name}");
        let get = |it: &str| cloud.get(it).or_else(|| env.get(&name(it)));
        let need = |it: &str| {
            let missing = || CredentialError::Variable(name(it));
            get(it).map(str::to_owned).ok_or_else(missing)
        };
        let known = |it: &str| {
            let id = get(&format!("{it}_ID")).map(|it| IdOrName::Id(it.to_owned()));
            let name = || get(&format!("{it}_NAME")).map(|it| IdOrName::Name(it.to_owned()));
            id.or_else(name)
        };
        let any = known("OS_DOMAIN");
        let domain = known("OS_USER_DOMAIN")
            .or_else(|| any.clone())
            .ok_or_else(|| CredentialError::Variable(name("OS_USER_DOMAIN_NAME")));
        let login = if let Some(id) = get("OS_APPLICATION_CREDENTIAL_ID") {
            SwiftLogin::Application {
                id: id.to_owned(),
                secret: need("OS_APPLICATION_CREDENTIAL_SECRET").map(Secret)?,
            }
        } else if let Some(name) = get("OS_APPLICATION_CREDENTIAL_NAME") {
            SwiftLogin::NamedApplication {
                name: name.to_owned(),
                user: need("OS_USERNAME")?,
                domain: domain?,
                secret: need("OS_APPLICATION_CREDENTIAL_SECRET").map(Secret)?,
            }
        } else {
            let domain = domain?;
            let project = known("OS_PROJECT").or_else(|| known("OS_TENANT"));
            let own = known("OS_PROJECT_DOMAIN").or(any);
            let password = cloud.password("OS_PASSWORD");
            let password = password.or_else(|| env.password(&name("OS_PASSWORD")));
            SwiftLogin::Password {
                user: need("OS_USERNAME")?,
                project_domain: own.unwrap_or_else(|| domain.clone()),
                domain,
                password: password.ok_or_else(|| CredentialError::Variable(name("OS_PASSWORD")))?,
                project: project
                    .ok_or_else(|| CredentialError::Variable(name("OS_PROJECT_NAME")))?,
            }
        };
        Ok(Self {
            auth_url: keystone_address(&need("OS_AUTH_URL")?),
            region: get("OS_REGION_NAME").map(str::to_owned),
            trusted_ca: get("OS_CACERT")
                .map(|path| slurp(&name("OS_CACERT"), path.as_ref()))
                .transpose()?,
            login,
        })
    }
}

/// Normalizes a Keystone URL, which may be given with or without an API version.
fn keystone_address(address: &str) -> String {
    let address = address.trim_end_matches('/');
    let bare = ["/v3", "/v2.0"]
        .iter()
        .find_map(|it| address.strip_suffix(it));
    format!("{}/v3", bare.unwrap_or(address))
}

impl OssAccount {
    /// Reads `ALICLOUD_APPLICATION_CREDENTIALS`, falling back to the provider's standard variables.
    pub(crate) fn read(env: &Env, store_role: StoreRole) -> Result<Self, CredentialError> {
        const OWN: &str = "ALICLOUD_APPLICATION_CREDENTIALS";
        let Some(fields) = Fields::find(env, store_role, OWN)? else {
            let not_set = || CredentialError::NotSet(format!("{}{OWN}", store_role.variables()));
            return sdk_defaults::alibaba::find(env).ok_or_else(not_set);
        };
        let endpoint = with_scheme(&fields.need("storageEndpoint")?, "https");
        if is_ip(&endpoint) {
            let remedy = "must be a host name, because the bucket name is prepended to it";
            return Err(fields.bad("storageEndpoint", remedy));
        }
        let region = fields.get("region")?;
        let region = region.or_else(|| alibaba_region(&endpoint));
        Ok(Self {
            endpoint,
            id: fields.need("accessKeyID")?,
            secret: fields.secret("accessKeySecret")?,
            region,
        })
    }
}
