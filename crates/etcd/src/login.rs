//! Authentication with an etcd user name and password.

use std::fmt;
use std::future::Future;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::{Request, Response, Status};

use super::error::{self, Error, Kind};
use super::{Client, pb};

/// The authentication token, once a login has succeeded. It is valid for every member.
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
    fn set(&self, token: AsciiMetadataValue) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Some(token);
    }

    fn forget(&self) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

/// The credentials of an etcd user. Clones share the token.
#[derive(Clone)]
pub struct Login {
    user: Arc<(String, String)>,
    pub(super) token: Token,
}

impl Login {
    /// Stores the credentials without logging in.
    pub fn new(name: String, password: String) -> Self {
        Self {
            user: Arc::new((name, password)),
            token: Token::default(),
        }
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Login({})", self.user.0)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token")
    }
}

impl Client {
    /// Makes calls as this user. The client logs in whenever etcd requires it, which happens again after a few idle
    /// minutes or a restart.
    #[must_use]
    pub fn with_login(mut self, login: Option<&Login>) -> Self {
        if let Some(login) = login {
            self.token = login.token.clone();
            self.login = Some(login.clone());
        }
        self
    }

    /// Makes a call. If etcd requires a login, logs in and retries once.
    pub(super) async fn call_as_user<T, F>(
        &self,
        call: &'static str,
        deadline: Duration,
        ask: impl Fn() -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let asked = async {
            match (ask().await, &self.login) {
                (Err(status), Some(login)) if wants_login(&status) => {
                    self.authenticate(login).await?;
                    ask().await
                }
                (answer, Some(_) | None) => answer,
            }
        };
        let answer = self.call(call, deadline, asked).await;
        if let (Err(error), Some(login)) = (&answer, &self.login)
            && matches!(error.kind, Kind::DeadlineExceeded(_))
        {
            // A token contains the raft index at which it was issued, and etcd waits until it has applied that index.
            // After a restore from a backup, that can block forever.
            login.token.forget();
        }
        answer
    }

    /// Logs in again. Returns `false` if no credentials are configured.
    pub(super) async fn log_in(&self, deadline: Duration) -> Result<bool, Error> {
        let Some(login) = &self.login else {
            return Ok(false);
        };
        let done = async { self.authenticate(login).await.map(Response::new) };
        self.call("Authenticate", deadline, done).await?;
        Ok(true)
    }

    async fn authenticate(&self, login: &Login) -> Result<(), Status> {
        let (name, password) = login.user.as_ref().clone();
        let request = pb::AuthenticateRequest { name, password };
        let answer = self.auth().authenticate(request).await?.into_inner();
        let token = AsciiMetadataValue::try_from(answer.token)
            .map_err(|_| Status::internal("etcd returned a token that is not ASCII"))?;
        login.token.set(token);
        Ok(())
    }
}

fn wants_login(status: &Status) -> bool {
    matches!(error::of_status(status), Kind::Unauthenticated(_))
}
