//! A store wrapper that supports credential rotation.

use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use druid_backup_core::access::Access;

use super::credentials::Env;
use super::flags::StoreFlags;
use super::location::{Location, OpenError, Reopening};
use super::{Body, Listed, Store, StoreFuture};

/// Reloads the credentials before each request. Reading a few small files is cheap compared with a request.
#[derive(Debug)]
struct Renewing {
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    reopening: Reopening,
    /// The most recently opened store.
    store: Arc<dyn Store>,
    /// The last reload error, kept so that it is logged only once.
    problem: Option<OpenError>,
}

/// Opens a store that picks up rotated credentials. An invalid encryption key fails only the operations that need it, so
/// that a member with intact data still starts.
pub fn open(flags: StoreFlags, env: Env) -> Result<Location, OpenError> {
    let keys = flags.keys.clone();
    let mut reopening = Reopening::open(flags, env)?;
    let first = reopening.current()?;
    let state = State {
        reopening,
        store: first.store,
        problem: None,
    };
    let location = Location {
        store: Arc::new(Renewing {
            state: Mutex::new(state),
        }),
        ..first
    };
    Ok(location.with_keys(keys.as_ref()))
}

impl Renewing {
    /// Returns a store with the current credentials, or the previous store if they cannot be loaded.
    fn current(&self) -> Arc<dyn Store> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        match state.reopening.current() {
            Ok(location) => {
                state.store = location.store;
                state.problem = None;
            }
            Err(error) => {
                if state.problem.as_ref() != Some(&error) {
                    tracing::warn!(%error, "failed to reload backup store credentials; using the previous ones");
                }
                state.problem = Some(error);
            }
        }
        Arc::clone(&state.store)
    }
}

impl Store for Renewing {
    fn list<'a>(&'a self, prefix: &'a str) -> StoreFuture<'a, Vec<Listed>> {
        let store = self.current();
        Box::pin(async move { store.list(prefix).await })
    }

    fn is_excluded<'a>(&'a self, key: &'a str) -> StoreFuture<'a, bool> {
        let store = self.current();
        Box::pin(async move { store.is_excluded(key).await })
    }

    fn head<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Listed>> {
        let store = self.current();
        Box::pin(async move { store.head(key).await })
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        let store = self.current();
        Box::pin(async move { store.get(key, range).await })
    }

    fn put<'a>(&'a self, key: &'a str, body: Body) -> StoreFuture<'a, u64> {
        let store = self.current();
        Box::pin(async move { store.put(key, body).await })
    }

    fn delete<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ()> {
        let store = self.current();
        Box::pin(async move { store.delete(key).await })
    }

    fn access<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Access> {
        let store = self.current();
        Box::pin(async move { store.access(key).await })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::credentials::StoreRole;
    use crate::flags::Provider;

    fn write(directory: &std::path::Path, name: &str, value: &str) {
        fs::write(directory.join(name), value).unwrap();
    }

    #[tokio::test]
    async fn new_credentials_are_loaded_and_invalid_credentials_are_ignored() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path();
        write(directory, "accessKeyID", "a");
        write(directory, "secretAccessKey", "b");
        write(directory, "region", "eu-west-1");
        let flags = StoreFlags {
            store_role: StoreRole::Main,
            provider: Some(Provider::S3),
            container: "bucket".to_owned(),
            prefix: "p".to_owned(),
            endpoint: String::new(),
            parallel: 1,
            min_chunk: 5 << 20,
            kms_key: String::new(),
            keys: None,
        };
        let path = directory.display().to_string();
        let env: Env = [("AWS_APPLICATION_CREDENTIALS", path)]
            .into_iter()
            .collect();
        let mut reopening = Reopening::open(flags, env).unwrap();
        let first = reopening.current().unwrap().store;
        let store = Renewing {
            state: Mutex::new(State {
                reopening,
                store: Arc::clone(&first),
                problem: None,
            }),
        };
        assert!(Arc::ptr_eq(&store.current(), &first), "nothing changed");
        fs::remove_file(directory.join("secretAccessKey")).unwrap();
        assert!(
            Arc::ptr_eq(&store.current(), &first),
            "the credentials are incomplete"
        );
        write(directory, "secretAccessKey", "c");
        let second = store.current();
        assert!(!Arc::ptr_eq(&second, &first), "they changed");
        assert!(Arc::ptr_eq(&store.current(), &second));
    }
}
