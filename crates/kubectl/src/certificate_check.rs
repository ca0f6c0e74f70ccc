//! Checks that the operator and the sidecars can use the certificates of an Etcd. They reject a few that etcd-druid accepts.

use druid_common::web::certificates::{self, Unreadable, Unusable, certificates};
use druid_operator_core::render::{Pods, TLS_CERTIFICATE};
use k8s_openapi::api::core::v1::Secret;
use thiserror::Error;

const TLS_KEY: &str = "tls.key";

#[derive(Debug, Error)]
pub(super) enum CertificateProblem {
    #[error("{TLS_KEY}: {0}")]
    Key(#[from] Unreadable),
    #[error(transparent)]
    Unusable(#[from] Unusable),
}

/// Checks the certificate in the Secret `name`, in each role that it has. Only etcd uses the certificates of peers. A
/// Secret that is missing, or that holds no certificate, has a finding of its own.
pub(super) fn check_certificate<'a>(
    name: &str,
    pods: &Pods,
    secret: impl Fn(&str) -> Option<&'a Secret>,
) -> Result<(), CertificateProblem> {
    let data = |name: &str, key: &str| Some(secret(name)?.data.as_ref()?.get(key)?.0.as_slice());
    let parse = |name: &str, key: &str| certificates(data(name, key)?).ok();
    let Some(chain) = parse(name, TLS_CERTIFICATE) else {
        return Ok(());
    };

    for tls in [&pods.client_tls, &pods.backup_tls].into_iter().flatten() {
        if name == tls.client || name == tls.server {
            let key = certificates::key(data(name, TLS_KEY).unwrap_or_default())?;
            certificates::identity(chain.clone(), key)?;
        }
        if name == tls.server
            && let Some(authorities) = parse(&tls.ca.secret, &tls.ca.key)
        {
            certificates::check_server(&chain, &authorities)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use druid_operator_core::render::Spec;
    use k8s_openapi::ByteString;
    use rcgen::{BasicConstraints, CertificateParams, IsCa};
    use serde_json::json;
    use test_support::ca::Authority;

    use super::*;

    fn secret<const N: usize>(data: [(&str, &str); N]) -> Secret {
        let data = data.map(|(key, pem)| (key.to_owned(), ByteString(pem.into())));
        Secret {
            data: Some(data.into()),
            ..Secret::default()
        }
    }

    fn pods() -> Pods {
        let tls = json!({
            "tlsCASecretRef": { "name": "ca" },
            "serverTLSSecretRef": { "name": "server" },
            "clientTLSSecretRef": { "name": "client" },
        });
        let spec =
            json!({ "replicas": 1, "labels": {}, "backup": {}, "etcd": { "clientUrlTls": tls } });
        let etcd = json!({ "metadata": { "name": "main", "namespace": "shop", "uid": "1" }, "spec": spec });
        let spec = Spec::parse(&serde_json::from_value(etcd).unwrap()).unwrap();
        spec.pods.unwrap()
    }

    /// Checks a pair in the Secret `client` or `server`.
    fn check(
        name: &str,
        ca: &Authority,
        (certificate, key): (String, String),
    ) -> Result<(), String> {
        let bundle = secret([("ca.crt", &ca.pem)]);
        let pair = secret([(TLS_CERTIFICATE, &certificate), (TLS_KEY, &key)]);
        let find = |name: &str| Some(if name == "ca" { &bundle } else { &pair });
        check_certificate(name, &pods(), find).map_err(|problem| problem.to_string())
    }

    #[test]
    fn unusable_certificates_are_named_with_their_remedy() {
        let ca = Authority::new();
        let usual = CertificateParams::new(["main-local".to_owned()]).unwrap();
        let mut of_ca = usual.clone();
        of_ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);

        assert_eq!(check("server", &ca, ca.sign(&usual)), Ok(()));
        assert_eq!(check("client", &ca, ca.sign_version_1(&usual)), Ok(()));
        assert_eq!(check("client", &ca, ca.sign(&of_ca)), Ok(()));

        let other_key = (ca.sign_version_1(&usual).0, ca.sign(&usual).1);
        let no_key = (ca.sign(&usual).0, String::new());
        for (name, pair, expected) in [
            ("server", ca.sign(&of_ca), "CA:FALSE"),
            (
                "server",
                Authority::new().sign(&usual),
                "from a CA in the bundle",
            ),
            ("client", other_key, "does not match"),
            ("client", no_key, "no PEM private key"),
        ] {
            let problem = check(name, &ca, pair).unwrap_err();
            assert!(problem.contains(expected), "{problem}");
        }
    }
}
