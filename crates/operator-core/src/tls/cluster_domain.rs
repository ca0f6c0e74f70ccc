//! The names of an Etcd in a cluster whose DNS domain is not `cluster.local`. No API reports that domain, but kubelet puts it
//! into the search list of every pod.

use crate::render::Identity;

const DEFAULT_DOMAIN: &str = "cluster.local";

/// Returns the fully qualified names that the server certificate needs in addition. `resolv_conf` is the operator's own.
pub fn names_in_cluster_domain(etcd: &Identity, resolv_conf: &str) -> Vec<String> {
    let Some(domain) = cluster_domain(resolv_conf).filter(|domain| *domain != DEFAULT_DOMAIN)
    else {
        return Vec::new();
    };

    let hosts = [etcd.client_service(), format!("*.{}", etcd.peer_service())];
    let qualified = hosts.map(|host| format!("{host}.{}.svc.{domain}", etcd.namespace));
    qualified.into()
}

/// kubelet starts the search list with `NAMESPACE.svc.DOMAIN svc.DOMAIN DOMAIN`.
fn cluster_domain(resolv_conf: &str) -> Option<&str> {
    let search_list = resolv_conf
        .lines()
        .find_map(|line| line.strip_prefix("search "))?;
    let entries: Vec<_> = search_list.split_whitespace().collect();

    let [_, services, domain, ..] = entries[..] else {
        return None;
    };
    (services.strip_prefix("svc.") == Some(domain)).then(|| domain.trim_end_matches('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn domain_is_read_only_from_the_search_list_of_a_pod() {
        let in_pod =
            "nameserver 192.0.2.1\nsearch n.svc.corp.example svc.corp.example corp.example lan\n";
        assert_eq!(cluster_domain(in_pod), Some("corp.example"));
        assert_eq!(
            cluster_domain("search a.example svc.b.example c.example"),
            None
        );
        assert_eq!(cluster_domain(""), None);
    }
}
