//! Authentication with an etcd user name and password.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;

use druid_sidecar_core::auth::{Credentials, Password};
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::{Request, Response, Status};

use super::error::{Error, Kind};
use super::{Client, pb};

/// etcd computes a bcrypt hash for each login, which can outlast the timeout of a liveness check.
const MIN_LOGIN_TIMEOUT: Duration = Duration::from_secs(3);

/// The authentication token, once a login has succeeded.
#[derive(Clone, Default)]
pub(super) struct Token(Arc<RwLock<Option<AsciiMetadataValue>>>);

impl Interceptor for Token {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let token = self
            .0
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        if let Some(token) = token {
            request.metadata_mut().insert("token", token);
        }
        Ok(request)
    }
}

impl Token {
    fn set(&self, token: Option<AsciiMetadataValue>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = token;
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token")
    }
}

/// The credentials with which clients log in. Clones share them, and the tokens.
#[derive(Clone, Debug, Default)]
pub struct Login(Arc<Mutex<Sessions>>);

#[derive(Debug, Default)]
struct Sessions {
    credentials: Credentials,
    /// By endpoint, because members with different versions or JWT keys reject each other's tokens.
    tokens: BTreeMap<String, Token>,
}

impl From<Credentials> for Login {
    fn from(credentials: Credentials) -> Self {
        let login = Self::default();
        login.replace(credentials);
        login
    }
}

impl Login {
    /// Stores the credentials without logging in.
    pub fn new(name: String, password: String) -> Self {
        vec![(name, Password(password))].into()
    }

    /// Replaces the credentials. The tokens stay in use until etcd rejects them.
    pub fn replace(&self, credentials: Credentials) {
        self.sessions().credentials = credentials;
    }

    fn sessions(&self) -> MutexGuard<'_, Sessions> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Client {
    /// Logs in whenever etcd denies a call, which happens again after a few idle minutes or a restart.
    #[must_use]
    pub fn with_login(mut self, login: Option<&Login>) -> Self {
        if let Some(login) = login {
            self.token = login
                .sessions()
                .tokens
                .entry(self.endpoint.to_string())
                .or_default()
                .clone();
            self.login = Some(login.clone());
        }
        self
    }

    pub(super) async fn call_as_user<T, F>(
        &self,
        call: &'static str,
        deadline: Duration,
        ask: impl Fn() -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        self.retry_with_login(deadline, || self.call(call, deadline, ask()))
            .await
    }

    /// Repeats a denied operation as each user in turn. A token overrides the client certificate, and a login requires
    /// quorum, so the operation is repeated without a token if the login fails.
    pub(super) async fn retry_with_login<T, F>(
        &self,
        deadline: Duration,
        operation: impl Fn() -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let is_denied = |it: &Result<T, Error>| it.as_ref().is_err_and(Error::is_access_denied);
        let mut answer = operation().await;
        let login = self.login.as_ref().filter(|_| is_denied(&answer));
        let credentials = login.map(|it| it.sessions().credentials.clone());
        for (name, password) in credentials.unwrap_or_default() {
            let token =
                Box::pin(self.authenticate(&name, &password, deadline.max(MIN_LOGIN_TIMEOUT)))
                    .await;
            self.token.set(token.clone().ok());
            answer = operation().await;
            if is_denied(&answer) {
                answer = token.and(answer);
            }
            if !is_denied(&answer) {
                break;
            }
        }
        if answer
            .as_ref()
            .is_err_and(|it| matches!(it.kind, Kind::DeadlineExceeded(_)))
        {
            // A token contains the raft index at which it was issued, and etcd waits until it has applied that index.
            // That can block forever if the index was set back: by etcdutl, by a volume snapshot, by an older sidecar, or
            // by a recovery without a revision bump.
            self.token.set(None);
        }
        answer
    }

    pub(super) async fn authenticate(
        &self,
        name: &str,
        password: &Password,
        deadline: Duration,
    ) -> Result<AsciiMetadataValue, Error> {
        const CALL: &str = "Authenticate";
        let mut request = Request::new(pb::AuthenticateRequest {
            name: name.to_owned(),
            password: password.0.clone(),
        });
        request
            .metadata_mut()
            .insert("hasleader", AsciiMetadataValue::from_static("true"));
        let mut anonymous = pb::auth_client::AuthClient::new(self.channel.clone());
        let answer = self
            .call(CALL, deadline, anonymous.authenticate(request))
            .await?;
        answer
            .token
            .try_into()
            .map_err(|_| self.error(CALL, Kind::BadAnswer("the token is not ASCII".to_owned())))
    }
}
