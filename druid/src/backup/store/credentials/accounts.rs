//! What each provider needs to be told.

use std::net::IpAddr;
use std::path::PathBuf;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use druid_core::text::boolean;

use super::endpoint::{alibaba_region, with_scheme};
use super::oss_account::OssAccount;
use super::{CredentialError, Env, Fields, Secret, StoreRole, slurp, usual};
use crate::text;

/// An account of S3, or of something that speaks as S3 does (ECS, OCS).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct S3Account {
    /// How to prove who it is.
    pub(crate) login: S3Login,
    /// The region that requests are signed for.
    pub(crate) region: String,
    /// Where the service is, with its scheme; AWS if `None`.
    pub(crate) endpoint: Option<String>,
    /// Whether the bucket is a part of the path. AWS has it in the host name.
    pub(crate) path_style: bool,
    /// Whether certificates are not checked.
    pub(crate) insecure: bool,
    /// PEM of an authority to trust besides the usual ones.
    pub(crate) trusted_ca: Option<String>,
    /// SSE-C.
    pub(crate) sse: Option<SseKey>,
    /// Whether parts carry a CRC-32C.
    pub(crate) checksums: bool,
}

/// A key of the customer's, with which S3 encrypts.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct SseKey([u8; 32]);

impl SseKey {
    /// The only algorithm that there is.
    pub(crate) const ALGORITHM: &str = "AES256";

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    /// As 32 characters, or as the base64 of 32 bytes: their lengths tell them apart.
    fn of(fields: &Fields) -> Result<Self, CredentialError> {
        let aes = [(Self::ALGORITHM, ())];
        fields.need("sseCustomerAlgorithm")?;
        fields.one_of("sseCustomerAlgorithm", &aes, "it is AES256")?;
        let text = fields.need("sseCustomerKey")?;
        let plain = <[u8; 32]>::try_from(text.as_bytes());
        let decoded = || BASE64_STANDARD.decode(&text).ok()?.try_into().ok();
        let key = plain.ok().or_else(decoded);
        let remedy = "it is 32 bytes, as they are or in base64";
        key.map(Self)
            .ok_or_else(|| fields.bad("sseCustomerKey", remedy))
    }
}

impl std::fmt::Debug for SseKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("…")
    }
}

/// How to log in to S3.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum S3Login {
    /// With a key.
    Key {
        /// Its name.
        id: String,
        /// The key.
        secret: Secret,
    },
    /// With a token that stands for a role.
    WebIdentity {
        role: String,
        /// Where the token is; read again whenever one is needed.
        token_file: PathBuf,
    },
    /// As all programs for AWS do: by variables, a profile, a workload's identity. That of the machine is
    /// asked for only if somebody says so, as its address answers strangely outside of AWS.
    Usual {
        /// Whether the machine may be asked.
        machine: bool,
    },
}

impl S3Account {
    /// `AWS_APPLICATION_CREDENTIALS`.
    pub(crate) fn s3(env: &Env, store_role: StoreRole) -> Result<Self, CredentialError> {
        const OWN: &str = "AWS_APPLICATION_CREDENTIALS";
        let fields = match Fields::find(env, store_role, OWN)? {
            Some(fields) => fields,
            None if usual::aws::are_there(env) => return Self::usual(env),
            None => {
                return Err(CredentialError::NotSet(format!(
                    "{}{OWN}",
                    store_role.variables()
                )));
            }
        };
        let region = match fields.get("region")? {
            None => usual::aws::region(env),
            given => given,
        };
        let region = region.map_or_else(|| fields.need("region"), Ok)?;
        // As etcd-backup-restore has it: a key goes before a role.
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
        let when = [("when_supported", true), ("when_required", false)];
        let remedy = "it is when_supported or when_required";
        let checksums = fields.one_of("requestChecksumCalculation", &when, remedy)?;
        fields.one_of("responseChecksumValidation", &when, remedy)?;
        Ok(Self {
            login,
            region,
            path_style: fields.flag("s3ForcePathStyle")?,
            insecure: fields.flag("insecureSkipVerify")?,
            trusted_ca: fields.get("trustedCaCert")?,
            sse,
            checksums: checksums.unwrap_or(true),
            endpoint,
        })
    }

    /// What every program for AWS finds.
    fn usual(env: &Env) -> Result<Self, CredentialError> {
        let region = usual::aws::region(env);
        Ok(Self {
            login: S3Login::Usual {
                machine: usual::aws::asks_machine(env),
            },
            region: region.ok_or_else(|| CredentialError::Variable("AWS_REGION".to_owned()))?,
            endpoint: usual::aws::endpoint(env).map(|it| with_scheme(it, "https")),
            path_style: false,
            insecure: false,
            trusted_ca: None,
            sse: None,
            checksums: true,
        })
    }

    /// `OPENSHIFT_APPLICATION_CREDENTIALS`: S3 of OpenShift Container Storage.
    pub(crate) fn ocs(env: &Env, store_role: StoreRole) -> Result<Self, CredentialError> {
        let fields = Fields::read(env, store_role, "OPENSHIFT_APPLICATION_CREDENTIALS")?;
        let scheme = scheme(fields.flag("disableSSL")?);
        Ok(Self {
            login: S3Login::Key {
                id: fields.need("accessKeyID")?,
                secret: fields.secret("secretAccessKey")?,
            },
            region: fields.need("region")?,
            endpoint: Some(with_scheme(&fields.need("endpoint")?, scheme)),
            path_style: true,
            insecure: fields.flag("insecureSkipVerify")?,
            trusted_ca: None,
            sse: None,
            checksums: false,
        })
    }

    /// `ECS_*`: S3 of Dell EMC ECS. It has no files, so nobody can have two: the variables have no
    /// prefix.
    pub(crate) fn ecs(env: &Env) -> Result<Self, CredentialError> {
        let need = |name: &str| {
            let missing = || CredentialError::Variable(name.to_owned());
            env.get(name).map(str::to_owned).ok_or_else(missing)
        };
        let flag = |name: &str| env.get(name).and_then(boolean).unwrap_or_default();
        let scheme = scheme(flag("ECS_DISABLE_SSL"));
        Ok(Self {
            endpoint: Some(with_scheme(&need("ECS_ENDPOINT")?, scheme)),
            login: S3Login::Key {
                id: need("ECS_ACCESS_KEY_ID")?,
                secret: need("ECS_SECRET_ACCESS_KEY").map(Secret)?,
            },
            region: "US-Standard".to_owned(),
            path_style: true,
            insecure: flag("ECS_INSECURE_SKIP_VERIFY"),
            trusted_ca: None,
            sse: None,
            checksums: false,
        })
    }
}

fn scheme(plain: bool) -> &'static str {
    if plain { "http" } else { "https" }
}

/// Whether an address has no name that another could be put before.
pub(crate) fn is_ip(address: &str) -> bool {
    let address = address.parse::<http::Uri>().ok();
    let host = address.as_ref().and_then(http::Uri::host);
    let ip = host.map(|it| it.trim_matches(['[', ']']).parse::<IpAddr>());
    matches!(ip, Some(Ok(_)))
}

/// An account of Azure Blob Storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AbsAccount {
    pub(crate) name: String,
    /// How to log in.
    pub(crate) login: AbsLogin,
    pub(crate) endpoint: String,
}

/// How to log in to Azure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum AbsLogin {
    /// With the account's shared key, base64.
    Key(Secret),
    /// With a shared access signature.
    Signature(Secret),
    /// As all programs for Azure do: as an application, or as a workload.
    Usual {
        /// Whether the machine may be asked who it is.
        machine: bool,
    },
}

impl AbsAccount {
    /// `AZURE_APPLICATION_CREDENTIALS`, or else the usual places.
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
            let remedy = "it is base64, as Azure shows it";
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
        let found = usual::azure::find(env)?;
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

/// An account of Google Cloud Storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GcsAccount {
    /// How to log in.
    pub(crate) login: GcsLogin,
    /// Where the service is, without a path; Google's own if `None`.
    pub(crate) endpoint: Option<String>,
}

/// How to log in to GCS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum GcsLogin {
    /// With a service account or an identity of another provider: the file as it is.
    Credential(Secret),
    /// As what the machine, or GKE, says that this is.
    Machine,
    /// Not at all: an emulator.
    None,
}

impl GcsAccount {
    /// `GOOGLE_APPLICATION_CREDENTIALS`, a file, or else the usual places. An endpoint without TLS is an
    /// emulator, which asks for none.
    pub(crate) fn read(
        env: &Env,
        store_role: StoreRole,
        endpoint: Option<&str>,
    ) -> Result<Self, CredentialError> {
        let variable = format!("{}GOOGLE_APPLICATION_CREDENTIALS", store_role.variables());
        let path = env.get(&variable).map(PathBuf::from);
        // etcd-backup-restore has it in a file beside the credentials.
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
        let endpoint = given.or_else(|| usual::google::emulator(env));
        if endpoint
            .as_ref()
            .is_some_and(|it| it.starts_with("http://"))
        {
            let login = GcsLogin::None;
            return Ok(Self { login, endpoint });
        }
        let Some(path) = path.or_else(|| usual::google::file(env)) else {
            let login = GcsLogin::Machine;
            return if usual::google::asks_machine(env) {
                Ok(Self { login, endpoint })
            } else {
                Err(CredentialError::Variable(variable))
            };
        };
        let fields = Fields::at(variable.clone(), path)?;
        fields.need("type")?;
        let words = GOOGLE_TYPES.map(|it| (it, ()));
        fields.one_of("type", &words, "it is service_account or external_account")?;
        let file = Secret(slurp(&variable, &fields.path)?);
        let universe = fields.get("universe_domain")?;
        let universe = universe.filter(|it| it != "googleapis.com");
        Ok(Self {
            login: GcsLogin::Credential(file),
            endpoint: endpoint.or_else(|| Some(format!("https://storage.{}", universe?))),
        })
    }
}

/// The last two are what `gcloud auth application-default login` writes.
const GOOGLE_TYPES: [&str; 4] = [
    "service_account",
    "external_account",
    "authorized_user",
    "impersonated_service_account",
];

/// Google's own clients take the address with the path of the API, ours without.
fn google_address(address: &str) -> String {
    let address = with_scheme(address, "https");
    let address = address.trim_end_matches('/');
    let paths = ["/storage/v1", "/upload/storage/v1"];
    let bare = paths.iter().find_map(|it| address.strip_suffix(it));
    bare.unwrap_or(address).to_owned()
}

/// An account of OpenStack Swift.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SwiftAccount {
    /// The identity service, with its `/v3`.
    pub(crate) auth_url: String,
    /// Where the object store is; `None` for the only region that has one.
    pub(crate) region: Option<String>,
    /// How to log in.
    pub(crate) login: SwiftLogin,
}

/// How to log in to Swift.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SwiftLogin {
    /// As a user.
    Password {
        /// The name.
        user: String,
        /// Where it is known.
        domain: IdOrName,
        password: Secret,
        /// The project that has the store.
        project: IdOrName,
        /// Where that is known.
        project_domain: IdOrName,
    },
    /// As an application, which belongs to one project. Its name alone would need the user too; its id does
    /// not.
    Application { id: String, secret: Secret },
}

/// Something of OpenStack's, by one of its two names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum IdOrName {
    /// By the one that is its own.
    Id(String),
    /// By the one that people gave it.
    Name(String),
}

impl SwiftAccount {
    /// `OPENSTACK_APPLICATION_CREDENTIALS`, else `OS_*`.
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
            login,
        })
    }

    fn of_variables(env: &Env, store_role: StoreRole) -> Result<Self, CredentialError> {
        let prefix = store_role.variables();
        let cloud = usual::openstack::cloud(env, prefix)?;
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
        let login = if let Some(id) = get("OS_APPLICATION_CREDENTIAL_ID") {
            SwiftLogin::Application {
                id: id.to_owned(),
                secret: need("OS_APPLICATION_CREDENTIAL_SECRET").map(Secret)?,
            }
        } else {
            let any = known("OS_DOMAIN");
            let domain = known("OS_USER_DOMAIN").or_else(|| any.clone());
            let domain =
                domain.ok_or_else(|| CredentialError::Variable(name("OS_USER_DOMAIN_NAME")))?;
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
            login,
        })
    }
}

/// People name the identity service with its version, and without.
fn keystone_address(address: &str) -> String {
    let address = address.trim_end_matches('/');
    let bare = ["/v3", "/v2.0"]
        .iter()
        .find_map(|it| address.strip_suffix(it));
    format!("{}/v3", bare.unwrap_or(address))
}

impl OssAccount {
    /// `ALICLOUD_APPLICATION_CREDENTIALS`, or else the usual variables.
    pub(crate) fn read(env: &Env, store_role: StoreRole) -> Result<Self, CredentialError> {
        const OWN: &str = "ALICLOUD_APPLICATION_CREDENTIALS";
        let Some(fields) = Fields::find(env, store_role, OWN)? else {
            let not_set = || CredentialError::NotSet(format!("{}{OWN}", store_role.variables()));
            return usual::alibaba::find(env).ok_or_else(not_set);
        };
        let endpoint = with_scheme(&fields.need("storageEndpoint")?, "https");
        if is_ip(&endpoint) {
            let remedy =
                "the name of the bucket is put before that of the endpoint, which has to be a name";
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
