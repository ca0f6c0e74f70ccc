//! The default credential sources of each provider's SDK: variables, profiles and workload identity.
//!
//! Instance metadata is queried only if a provider variable enables it. Outside the provider's cloud, that address may
//! be unreachable or untrusted.

use std::path::PathBuf;

use druid_common::text;
use druid_util::text::boolean;
use ini::Ini;

use super::endpoint::{alibaba_region, with_scheme};
use super::oss_account::OssAccount;
use super::{CredentialError, Env, Secret};

fn of_home(env: &Env, name: &str) -> Option<PathBuf> {
    Some(PathBuf::from(env.get("HOME")?).join(name))
}

fn first<'a>(env: &'a Env, names: &[&str]) -> Option<&'a str> {
    names.iter().find_map(|name| env.get(name))
}

pub(super) mod aws {
    use super::{CredentialError, Env, Ini, PathBuf, boolean, first, of_home, text};

    /// Returns whether any default credential source is configured.
    pub(in super::super) fn is_configured(env: &Env) -> bool {
        let signs = [
            "AWS_ACCESS_KEY_ID",
            "AWS_PROFILE",
            "AWS_SHARED_CREDENTIALS_FILE",
            "AWS_CONFIG_FILE",
            "AWS_WEB_IDENTITY_TOKEN_FILE",
            "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        ];
        let file = |name: &str| of_home(env, name).is_some_and(|it| it.is_file());
        first(env, &signs).is_some()
            || allows_instance_metadata(env)
            || file(".aws/credentials")
            || file(".aws/config")
    }

    /// Returns whether the instance metadata service may be queried.
    pub(in super::super) fn allows_instance_metadata(env: &Env) -> bool {
        let disabled = env.get("AWS_EC2_METADATA_DISABLED").and_then(boolean);
        let address = env.get("AWS_EC2_METADATA_SERVICE_ENDPOINT");
        disabled == Some(false) || address.is_some() && disabled.is_none()
    }

    /// Returns the region from the environment or the active profile.
    pub(in super::super) fn region(env: &Env) -> Option<String> {
        let variable = first(env, &["AWS_REGION", "AWS_DEFAULT_REGION"]);
        variable
            .map(str::to_owned)
            .or_else(|| of_profile(env, "region"))
    }

    fn of_profile(env: &Env, key: &str) -> Option<String> {
        let given = env.get("AWS_CONFIG_FILE").map(PathBuf::from);
        let text = text::read(&given.or_else(|| of_home(env, ".aws/config"))?).ok()?;
        let file = Ini::load_from_str(&text).ok()?;
        let section = match env.get("AWS_PROFILE") {
            None | Some("default") => "default".to_owned(),
            Some(profile) => format!("profile {profile}"),
        };
        file.get_from(Some(section), key).map(str::to_owned)
    }

    /// Returns a setting from its variable or the active profile.
    fn setting(env: &Env, key: &str) -> Option<String> {
        let variable = env.get(&format!("AWS_{}", key.to_ascii_uppercase()));
        variable.map(str::to_owned).or_else(|| of_profile(env, key))
    }

    /// Returns the additional CA certificates.
    pub(in super::super) fn ca_bundle(env: &Env) -> Result<Option<String>, CredentialError> {
        setting(env, "ca_bundle")
            .map(|path| super::super::slurp("AWS_CA_BUNDLE", path.as_ref()))
            .transpose()
    }

    /// Returns a boolean setting, which is false by default.
    pub(in super::super) fn is_enabled(env: &Env, key: &str) -> bool {
        setting(env, key).is_some_and(|value| boolean(&value) == Some(true))
    }

    /// Returns the endpoint override.
    pub(in super::super) fn endpoint(env: &Env) -> Option<String> {
        let variable = first(env, &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]);
        variable
            .map(str::to_owned)
            .or_else(|| of_profile(env, "endpoint_url"))
    }

    pub(in super::super) fn forces_path_style(env: &Env) -> Option<bool> {
        env.get("AWS_S3_FORCE_PATH_STYLE").and_then(boolean)
    }

    /// Returns the addressing style from the environment or the active profile.
    pub(in super::super) fn path_style(env: &Env) -> Option<bool> {
        forces_path_style(env).or_else(|| match of_profile(env, "addressing_style")?.as_str() {
            "path" => Some(true),
            "virtual" => Some(false),
            _ => None,
        })
    }
}

pub(super) mod azure {
    use std::collections::BTreeMap;

    use super::{Env, first};

    /// An account from the environment variables that `az storage` reads.
    pub(in super::super) struct Found<'a> {
        pub(in super::super) account: &'a str,
        /// Without a key or a signature, the default credential chain applies.
        pub(in super::super) key: Option<&'a str>,
        pub(in super::super) signature: Option<&'a str>,
        pub(in super::super) endpoint: String,
        /// Whether the instance metadata service may be queried.
        pub(in super::super) machine: bool,
    }

    /// Returns `None` if no variable specifies an account.
    pub(in super::super) fn find(env: &Env) -> Option<Found<'_>> {
        let text = env.get("AZURE_STORAGE_CONNECTION_STRING");
        let parts = text.unwrap_or_default().split(';');
        let parts: BTreeMap<_, _> = parts.filter_map(|it| it.trim().split_once('=')).collect();
        let account = first(
            env,
            &["AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_ACCOUNT_NAME"],
        );
        let key = first(env, &["AZURE_STORAGE_KEY", "AZURE_STORAGE_ACCOUNT_KEY"]);
        let part = |name: &str| parts.get(name).copied().filter(|it| !it.is_empty());
        let given = part("BlobEndpoint").map(|it| it.trim_end_matches('/'));
        // A connection string with a signature may name the account only in the endpoint.
        let of_address = || given?.split_once("://")?.1.split('.').next();
        let account = part("AccountName").or(account).or_else(of_address)?;
        let suffix = part("EndpointSuffix").unwrap_or("core.windows.net");
        let usual = || format!("https://{account}.blob.{suffix}");
        Some(Found {
            account,
            key: part("AccountKey").or(key),
            signature: part("SharedAccessSignature"),
            endpoint: given.map_or_else(usual, str::to_owned),
            machine: env.get("AZURE_TOKEN_CREDENTIALS") == Some("ManagedIdentityCredential"),
        })
    }
}

pub(super) mod google {
    use super::{Env, PathBuf, of_home, with_scheme};

    /// Returns the emulator address that Google's clients use. The scheme is optional.
    pub(in super::super) fn emulator(env: &Env) -> Option<String> {
        let address = env.get("STORAGE_EMULATOR_HOST")?.trim_end_matches('/');
        Some(with_scheme(address, "http"))
    }

    /// Returns the file written by `gcloud auth application-default login`.
    pub(in super::super) fn file(env: &Env) -> Option<PathBuf> {
        let path = of_home(env, ".config/gcloud/application_default_credentials.json")?;
        path.is_file().then_some(path)
    }

    /// Returns whether the GCE or GKE metadata server may be queried.
    pub(in super::super) fn allows_instance_metadata(env: &Env) -> bool {
        env.get("GCE_METADATA_HOST").is_some()
    }
}

pub(super) mod openstack {
    use serde_json::Value;

    use super::{CredentialError, Env, PathBuf, of_home, text};

    /// Reads the `OS_CLOUD` entry of `clouds.yaml` as the equivalent `OS_*` variables.
    pub(in super::super) fn cloud(env: &Env, prefix: &str) -> Result<Env, CredentialError> {
        let variable = format!("{prefix}OS_CLOUD");
        let Some(name) = env.get(&variable) else {
            return Ok(Env::default());
        };
        let given = env.get("OS_CLIENT_CONFIG_FILE").map(PathBuf::from);
        let places = [
            Some(PathBuf::from("clouds.yaml")),
            of_home(env, ".config/openstack/clouds.yaml"),
            Some(PathBuf::from("/etc/openstack/clouds.yaml")),
        ];
        let found = || places.into_iter().flatten().find(|it| it.is_file());
        let path = given.or_else(found);
        let path = path.unwrap_or_else(|| PathBuf::from("clouds.yaml"));
        let failed = |why: String| CredentialError::Unreadable {
            variable: variable.clone(),
            path: path.clone(),
            why,
        };
        let file = text::read(&path).map_err(|error| failed(error.to_string()))?;
        let file: Value = text::yaml(&file).map_err(|error| failed(error.to_string()))?;
        let Some(cloud) = file.get("clouds").and_then(|it| it.get(name)) else {
            return Err(failed("the file does not define this cloud".to_owned()));
        };
        let fields = [Some(cloud), cloud.get("auth")].into_iter().flatten();
        let fields = fields.filter_map(Value::as_object).flatten();
        let message = |(name, value): (&String, &Value)| {
            let name = format!("OS_{}", name.to_ascii_uppercase());
            Some((name, value.as_str()?.to_owned()))
        };
        Ok(fields.filter_map(message).collect())
    }
}

pub(super) mod alibaba {
    use super::{Env, OssAccount, Secret, alibaba_region, first, with_scheme};

    /// Returns `None` if a variable is missing.
    pub(in super::super) fn find(env: &Env) -> Option<OssAccount> {
        let id = first(env, &["OSS_ACCESS_KEY_ID", "ALIBABA_CLOUD_ACCESS_KEY_ID"])?;
        let secret = ["OSS_ACCESS_KEY_SECRET", "ALIBABA_CLOUD_ACCESS_KEY_SECRET"];
        let region = first(env, &["OSS_REGION", "ALIBABA_CLOUD_REGION_ID"]);
        let usual = || Some(format!("oss-{}.aliyuncs.com", region?));
        let endpoint = env.get("OSS_ENDPOINT").map(str::to_owned).or_else(usual)?;
        let endpoint = with_scheme(&endpoint, "https");
        Some(OssAccount {
            region: region
                .map(str::to_owned)
                .or_else(|| alibaba_region(&endpoint)),
            endpoint,
            id: id.to_owned(),
            secret: Secret::new(first(env, &secret)?.to_owned()),
        })
    }
}
