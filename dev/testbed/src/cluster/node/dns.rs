//! Changes how long cluster DNS returns the address of a pod that has been replaced.

use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::plan::file;
use super::{Node, NodeError};

const COMPONENT: &str = "coredns";
const RELOADED: &str = "Reloading complete";
const RELOAD_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The settings of `CoreDNS`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DnsCache {
    /// No cache, and a TTL of one second. A cluster starts with this, which saves up to 30 s per new pod.
    Off,
    /// A cache and a TTL of 30 s, as in Gardener and kubeadm.
    Gardener,
}

impl DnsCache {
    fn apply_to(self, corefile: &str) -> String {
        let mut lines = Vec::new();
        for line in corefile.lines() {
            match (line.split_whitespace().next(), self) {
                (Some("cache"), _) => {}
                (Some("ttl"), Self::Off) => lines.push("        ttl 1"),
                (Some("ttl"), Self::Gardener) => lines.push("        ttl 30"),
                (Some("errors"), Self::Gardener) => lines.extend([line, "    cache 30"]),
                _ => lines.push(line),
            }
        }
        lines.join("\n")
    }
}

impl Node {
    /// Reloads cluster DNS with these settings, which also empties its cache.
    pub fn set_dns_cache(&self, cache: DnsCache) -> Result<(), NodeError> {
        let corefile = self.layout().directory().join("Corefile");
        let before = std::fs::read_to_string(&corefile).map_err(file(&corefile))?;
        std::fs::write(&corefile, cache.apply_to(&before)).map_err(file(&corefile))?;

        let earlier_reloads = self.count_dns_reloads()?;
        self.signal(COMPONENT, Signal::USR1)?;

        let started = Instant::now();
        while self.count_dns_reloads()? == earlier_reloads {
            if started.elapsed() > RELOAD_TIMEOUT {
                return Err(NodeError::Apply {
                    what: "DNS settings",
                    why: format!("{COMPONENT} has not reloaded them; see its log"),
                });
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    fn count_dns_reloads(&self) -> Result<usize, NodeError> {
        let path = self.layout().log(COMPONENT);
        let log = std::fs::read_to_string(&path).map_err(file(&path))?;
        Ok(log.matches(RELOADED).count())
    }
}
