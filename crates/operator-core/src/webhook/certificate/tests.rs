//! Tests of the certificate rotation decision.

use serde_json::json;

use super::*;

const NAME: &str = "s.n.svc";
const TERMS: Terms = Terms {
    lifetime: SignedDuration::from_secs(900),
};

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn authority(der: u8, expires: i64) -> Authority {
    Authority {
        expires: at(expires),
        der: vec![der],
    }
}

/// Returns a key pair that expires at second `900 * number`.
fn pair(number: u8, bundle: &[u8]) -> Pair {
    let of = |number: u8| authority(number, 900 * i64::from(number));
    Pair {
        certificate: vec![100 + number],
        expires: of(number).expires,
        authority: vec![number],
        names: [NAME.to_owned()].into(),
        bundle: bundle.iter().map(|it| of(*it)).collect(),
    }
}

fn caller(trusts: &[Authority]) -> Caller {
    Caller {
        server: Some(NAME.to_owned()),
        trusts: trusts.to_vec(),
    }
}

fn kept(pair: Pair) -> CertificateSecret {
    CertificateSecret::Pair(pair)
}

fn made(step: Step) -> (RenewalReason, Vec<Authority>) {
    match step {
        Step::Issue { why, names, before } => {
            assert_eq!(names, [NAME.to_owned()].into());
            (why, before)
        }
        Step::PublishCaBundle(_) | Step::WaitUntil(_) | Step::Stuck(_) => panic!("{step:?}"),
    }
}

#[test]
fn missing_certificate_is_issued_and_trusted_cas_are_kept() {
    let known = [authority(1, 500), authority(2, 100), authority(3, 5000)];
    for (kept, why) in [
        (CertificateSecret::Missing, RenewalReason::Missing),
        (
            CertificateSecret::Unusable("no key".to_owned()),
            RenewalReason::Unusable("no key".to_owned()),
        ),
    ] {
        let step = next(&kept, &[caller(&known)], at(100), TERMS);
        // The second CA has expired, and the third is foreign.
        assert_eq!(made(step), (why, vec![authority(1, 500)]));
    }
}

#[test]
fn only_the_newest_cas_are_kept() {
    let known: Vec<_> = (1..20)
        .map(|it| authority(it, 500 + i64::from(it)))
        .collect();
    let step = next(&CertificateSecret::Missing, &[caller(&known)], at(0), TERMS);
    let (_, before) = made(step);
    let numbers: Vec<_> = before.iter().map(|it| it.der[0]).collect();
    assert_eq!(numbers, [19, 18, 17, 16, 15, 14, 13]);
}

#[test]
fn foreign_secret_or_missing_configuration_blocks_rotation() {
    let step = next(&CertificateSecret::Foreign, &[caller(&[])], at(0), TERMS);
    assert_eq!(step, Step::Stuck(CertificateProblem::Foreign));
    let step = next(&CertificateSecret::Missing, &[], at(0), TERMS);
    assert_eq!(step, Step::Stuck(CertificateProblem::NoConfiguration));
    assert!(
        CertificateProblem::Foreign
            .to_string()
            .contains("delete or rename it")
    );
    assert!(
        CertificateProblem::NoConfiguration
            .to_string()
            .contains("apply it")
    );
}

#[test]
fn ca_bundle_is_published_once() {
    let one = kept(pair(1, &[1]));
    let trusting = caller(&[authority(1, 900)]);
    for callers in [
        vec![caller(&[])],
        vec![trusting.clone(), caller(&[authority(9, 900)])],
        vec![caller(&[authority(1, 900), authority(9, 900)])],
    ] {
        let step = next(&one, &callers, at(0), TERMS);
        assert_eq!(step, Step::PublishCaBundle(vec![authority(1, 900)]));
    }
    let step = next(&one, &[trusting.clone(), trusting.clone()], at(599), TERMS);
    assert_eq!(step, Step::WaitUntil(at(600)));
    let (why, before) = made(next(&one, &[trusting], at(600), TERMS));
    assert_eq!(
        (why, before),
        (RenewalReason::Expires(at(900)), vec![authority(1, 900)])
    );
}

#[test]
fn previous_ca_is_trusted_until_it_expires() {
    let two = kept(pair(2, &[2, 1]));
    let both = vec![authority(2, 1800), authority(1, 900)];
    let trusting = caller(&[authority(1, 900)]);
    assert_eq!(
        next(&two, &[trusting], at(700), TERMS),
        Step::PublishCaBundle(both.clone())
    );
    // The order is irrelevant.
    let trusting = caller(&[both[1].clone(), both[0].clone()]);
    let step = next(&two, std::slice::from_ref(&trusting), at(700), TERMS);
    assert_eq!(step, Step::WaitUntil(at(900)));
    let last = vec![authority(2, 1800)];
    assert_eq!(
        next(&two, &[trusting], at(900), TERMS),
        Step::PublishCaBundle(last.clone())
    );
    let step = next(&two, &[caller(&last)], at(900), TERMS);
    assert_eq!(step, Step::WaitUntil(at(1500)));
}

#[test]
fn missing_server_name_triggers_renewal() {
    let one = kept(pair(1, &[1]));
    let authorities = [authority(1, 900)];
    let other = Caller {
        server: Some("other".to_owned()),
        trusts: authorities.to_vec(),
    };
    let Step::Issue { why, names, before } =
        next(&one, &[caller(&authorities), other], at(0), TERMS)
    else {
        panic!("nothing is made");
    };
    assert_eq!(why, RenewalReason::Names(["other".to_owned()].into()));
    assert_eq!(names, ["other".to_owned(), NAME.to_owned()].into());
    assert_eq!(before, authorities);
    assert_eq!(
        why.to_string(),
        "the previous certificate is not valid for other"
    );
    // A webhook without a server name requires no name.
    let nameless = Caller {
        server: None,
        trusts: authorities.to_vec(),
    };
    let step = next(&one, &[nameless], at(0), TERMS);
    assert_eq!(step, Step::WaitUntil(at(600)));
}

#[test]
fn certificate_is_served_after_the_propagation_delay() {
    let two = pair(2, &[2, 1]);
    let old: Option<(&[u8], Timestamp)> = Some((&[101], at(900)));
    assert_eq!(change(None, &two, None, at(0), TERMS), Change::Now);
    assert_eq!(change(old, &two, None, at(700), TERMS), Change::No);
    let trusted = Some(at(700));
    assert_eq!(
        change(old, &two, trusted, at(729), TERMS),
        Change::At(at(730))
    );
    assert_eq!(change(old, &two, trusted, at(730), TERMS), Change::Now);
    // An expired certificate is replaced immediately.
    assert_eq!(change(old, &two, None, at(900), TERMS), Change::Now);
    let same: Option<(&[u8], Timestamp)> = Some((&[102], at(1800)));
    assert_eq!(change(same, &two, trusted, at(730), TERMS), Change::No);
}

#[test]
fn ca_must_be_trusted_by_all_webhooks() {
    let (both, one) = (
        caller(&[authority(1, 1), authority(2, 1)]),
        caller(&[authority(1, 1)]),
    );
    assert!(is_trusted(&[1], &[both.clone(), one.clone()]));
    assert!(!is_trusted(&[2], &[both, one]));
    assert!(is_trusted(&[3], &[]));
}

#[test]
fn delays_scale_with_the_lifetime_up_to_a_limit() {
    let short = Terms {
        lifetime: SignedDuration::from_secs(15),
    };
    assert_eq!(short.propagation_delay(), SignedDuration::from_secs(1));
    assert_eq!(short.validity(at(100)), (at(85), at(115)));
    let long = Terms::default();
    assert_eq!(long.propagation_delay(), SignedDuration::from_secs(30));
    assert_eq!(long.renew_before(), SignedDuration::from_hours(30 * 24));
    let (since, until) = long.validity(at(3600));
    assert_eq!((since, until), (at(0), at(3600 + 90 * 86400)));
}

#[test]
fn server_name_comes_from_the_service_or_url() {
    let url = |url: &str| server_name(&json!({ "url": url }));
    let service = json!({ "service": { "name": "s", "namespace": "n", "path": "/p", "port": 1 } });
    assert_eq!(server_name(&service).as_deref(), Some(NAME));
    for (text, name) in [
        ("https://127.0.0.1:9443/p", Some("127.0.0.1")),
        ("https://a.example/p?q", Some("a.example")),
        ("https://a.example", Some("a.example")),
        ("https://[::1]:9443/p", Some("::1")),
        ("http://a.example", None),
        ("https://:1/", None),
    ] {
        assert_eq!(url(text).as_deref(), name, "{text}");
    }
    assert_eq!(server_name(&json!({})), None);
}
