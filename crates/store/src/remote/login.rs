//! Caches the credential of a store, and reports why it cannot be loaded.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use druid_common::{clock, text};
use http::request::Parts;
use http::{Request, Response};
use reqsign_core::{
    BoxedFuture, Context, Error, FileRead, HttpSend, ProvideCredential, SignRequest,
    SigningCredential, StaticEnv,
};
use reqsign_crypto_rustcrypto::RustCryptoProvider;

use super::{error_responses, http_client, redact};
use crate::ErrorKind;
use crate::credentials::Env;
use crate::watchdog::Watchdog;

const MAX_RESPONSE_BYTES: u64 = 4 << 20;

pub(super) trait Login: Send + Sync {
    /// Signs a request with a credential other than the `rejected` one, and returns the credential's sequence number.
    /// Concurrent requests that report the same rejection share one renewal.
    fn sign<'a>(
        &'a self,
        head: &'a mut Parts,
        rejected: Option<u64>,
    ) -> BoxedFuture<'a, Result<u64, ErrorKind>>;
}

/// The environment, the files and the token services from which credentials are loaded.
pub(super) struct Sources {
    client: reqwest::Client,
    context: Context,
}

impl Sources {
    pub(super) fn new(client: reqwest::Client, env: &Env) -> Self {
        let mut env = StaticEnv {
            home_dir: env.get("HOME").map(Into::into),
            envs: env.all().collect(),
        };
        // `AWS_ENDPOINT_URL` names the store, which must not receive a web identity token.
        if !env.envs.contains_key("AWS_ENDPOINT_URL_STS") {
            env.envs
                .insert("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS".into(), "true".into());
        }
        Self {
            client,
            context: Context::new()
                .with_env(env)
                .with_crypto(RustCryptoProvider::new()),
        }
    }

    pub(super) fn login<K: SigningCredential>(
        self,
        provider: impl ProvideCredential<Credential = K>,
        signer: impl SignRequest<Credential = K>,
    ) -> Box<dyn Login> {
        Box::new(Cached {
            sources: self,
            provider,
            signer,
            current: tokio::sync::Mutex::new((0, None)),
        })
    }

    async fn load<P: ProvideCredential>(&self, provider: &P) -> Result<P::Credential, ErrorKind> {
        let recorder = Recorder(self.client.clone(), Arc::default());
        let context = self
            .context
            .clone()
            .with_http_send(recorder.clone())
            .with_file_read(recorder.clone());
        let why = match provider.provide_credential(&context).await {
            Ok(Some(credential)) => return Ok(credential),
            Ok(None) => "no credentials found".to_owned(),
            Err(error) => error.to_string(),
        };
        let mut trace = recorder.trace();
        Err(trace
            .failure
            .take()
            .unwrap_or_else(|| ErrorKind::Credentials(why + &trace.files.concat())))
    }
}

struct Cached<P: ProvideCredential, S> {
    sources: Sources,
    provider: P,
    signer: S,
    current: tokio::sync::Mutex<(u64, Option<P::Credential>)>,
}

impl<
    P: ProvideCredential<Credential: SigningCredential>,
    S: SignRequest<Credential = P::Credential>,
> Login for Cached<P, S>
{
    fn sign<'a>(
        &'a self,
        head: &'a mut Parts,
        rejected: Option<u64>,
    ) -> BoxedFuture<'a, Result<u64, ErrorKind>> {
        Box::pin(async move {
            let mut current = self.current.lock().await;
            if rejected == Some(current.0) || !current.1.is_valid() {
                *current = (
                    current.0 + 1,
                    Some(self.sources.load(&self.provider).await?),
                );
            }
            let signed =
                self.signer
                    .sign_request(&self.sources.context, head, current.1.as_ref(), None);
            signed
                .await
                .map_err(|error| ErrorKind::Credentials(error.to_string()))?;
            Ok(current.0)
        })
    }
}

/// Does the IO of one load. reqsign's credential chains discard the errors of their sources, so they are recorded here.
#[derive(Clone, Debug)]
struct Recorder(reqwest::Client, Arc<Mutex<Trace>>);

#[derive(Debug, Default)]
struct Trace {
    /// The first failed request.
    failure: Option<ErrorKind>,
    /// A message suffix for each file that was consulted.
    files: Vec<String>,
}

impl Recorder {
    fn trace(&self) -> MutexGuard<'_, Trace> {
        self.1.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl HttpSend for Recorder {
    async fn http_send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, Error> {
        let mut secrets = redact::credentials(request.uri(), request.headers());
        secrets.extend(redact::login_secrets(request.body()));
        let host = request.uri().host().unwrap_or_default().to_owned();

        // A login is small, so it must finish within the timeout of the request that needs it.
        let unwatched = Watchdog::new(Duration::MAX);
        let response = http_client::exchange(&self.0, request, MAX_RESPONSE_BYTES, &unwatched);
        let kind = match response.await {
            Ok(response) if response.status().is_success() => return Ok(response),
            Ok(response) => error_responses::classify_login(
                &response.map(|it| redact::without(&secrets, &it)),
                &host,
                clock::now(),
            ),
            Err(kind) => kind,
        };
        Err(Error::unexpected(
            self.trace().failure.get_or_insert(kind).to_string(),
        ))
    }
}

impl FileRead for Recorder {
    async fn file_read(&self, path: &str) -> Result<Vec<u8>, Error> {
        let content = text::read(Path::new(path));
        let note = match &content {
            Ok(_) => format!("; read {path}"),
            Err(error) => format!("; cannot read {path}: {}", error.kind()),
        };
        let files = &mut self.trace().files;
        if !files.contains(&note) {
            files.push(note);
        }
        let content = content
            .map_err(|error| Error::unexpected("a file is unreadable").with_source(error))?;
        // The AWS SDKs ignore the case of the keys in a profile.
        let lines = content
            .split_inclusive('\n')
            .map(|line| match line.split_once('=') {
                Some((name, value)) if name.starts_with("AWS_") => {
                    format!("{}={value}", name.to_ascii_lowercase())
                }
                Some(_) | None => line.to_owned(),
            });
        Ok(lines.collect::<String>().into())
    }
}
