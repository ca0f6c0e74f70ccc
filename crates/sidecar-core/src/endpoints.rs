//! The endpoints file, with one IP address per line. It takes the place of the members in the mounted configuration, which
//! then has only a placeholder with the schemes and ports.
//!
//! The file may lag behind the cluster, so it shows where to look for members, but not that there are no others. Only the
//! operator knows that, and states it in the annotation [`MEMBER_COUNT`] of the member Lease.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use serde_json::Value;
use thiserror::Error;

/// The annotation of a member Lease with the number of members that the Etcd has. Set only with an endpoints file.
pub const MEMBER_COUNT: &str = "druid.gardener.cloud/member-count";

/// Far more than the members of any cluster. A member queries each address in every search for its cluster.
const MAX_ADDRESSES: usize = 64;

/// Returns whether a member Lease states that its member is the only one.
pub fn is_only_member(lease: &Value) -> bool {
    lease["metadata"]["annotations"][MEMBER_COUNT] == "1"
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum EndpointsError {
    #[error("line {0} is not an IP address; list one address per line, without a scheme or a port")]
    InvalidLine(usize),
    #[error("the file exceeds the limit of {MAX_ADDRESSES} addresses; list only the members")]
    TooManyAddresses,
    #[error("POD_IP is not an IP address; set it to the address of this member")]
    PodIp,
    #[error(
        "POD_NAME does not end with -POD_IP, so the names of the other members are unknown; set it to NAME-$(POD_IP)"
    )]
    PodName,
}

/// The members according to the file. This member is always among them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoints {
    /// The pod names without their address.
    prefix: String,
    addresses: BTreeSet<IpAddr>,
}

impl Endpoints {
    pub fn new(file: &str, pod_name: &str, pod_ip: &str) -> Result<Self, EndpointsError> {
        let own: IpAddr = pod_ip.parse().map_err(|_| EndpointsError::PodIp)?;
        let prefix = pod_name.strip_suffix(&format!("-{own}"));
        let prefix = prefix.ok_or(EndpointsError::PodName)?.to_owned();

        let mut addresses = BTreeSet::from([own]);
        for (number, line) in (1..).zip(file.lines().map(str::trim)) {
            if !line.is_empty() {
                let address = line.parse();
                addresses.insert(address.map_err(|_| EndpointsError::InvalidLine(number))?);
            }
        }
        if addresses.len() > MAX_ADDRESSES {
            return Err(EndpointsError::TooManyAddresses);
        }
        Ok(Self { prefix, addresses })
    }

    /// Returns each member's pod name, and `placeholder` with that member's address as its host.
    pub(crate) fn urls(&self, placeholder: &str) -> Option<Vec<(String, String)>> {
        let (scheme, _, port) = split_url(placeholder)?;
        let member = |address: &IpAddr| {
            let url = format!("{scheme}://{}", SocketAddr::new(*address, port));
            (format!("{}-{address}", self.prefix), url)
        };
        Some(self.addresses.iter().map(member).collect())
    }
}

/// Returns the file for the peer URLs of all members. Returns `None` unless each member has an IP address, because a
/// shorter file could make a member believe that it is alone.
pub fn render<'a>(members: impl IntoIterator<Item = &'a [String]>) -> Option<String> {
    let address = |url: &String| split_url(url)?.1.trim_matches(['[', ']']).parse().ok();
    let addresses: Option<BTreeSet<IpAddr>> = members
        .into_iter()
        .map(|urls| urls.iter().find_map(address))
        .collect();

    let lines: Vec<_> = addresses?.iter().map(IpAddr::to_string).collect();
    (!lines.is_empty()).then(|| lines.join("\n") + "\n")
}

/// Returns the scheme, the host and the port.
fn split_url(url: &str) -> Option<(&str, &str, u16)> {
    let (scheme, authority) = url.split_once("://")?;
    let (host, port) = authority.rsplit_once(':')?;
    Some((scheme, host, port.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn urls(file: &str) -> Result<Vec<(String, String)>, EndpointsError> {
        let endpoints = Endpoints::new(file, "main-10.0.0.2", "10.0.0.2")?;
        Ok(endpoints.urls("https://localhost:2380").unwrap())
    }

    #[test]
    fn file_adds_members_to_this_one() {
        let member = |name: &str, url: &str| (name.to_owned(), url.to_owned());
        let own = member("main-10.0.0.2", "https://10.0.0.2:2380");
        assert_eq!(urls(""), Ok(vec![own.clone()]));
        assert_eq!(
            urls(" fd00::1 \r\n\r\n10.0.0.2\n10.0.0.1\n10.0.0.1"),
            Ok(vec![
                member("main-10.0.0.1", "https://10.0.0.1:2380"),
                own,
                member("main-fd00::1", "https://[fd00::1]:2380"),
            ])
        );
    }

    #[test]
    fn invalid_input_is_named() {
        assert_eq!(
            urls("10.0.0.1\n10.0.0.3:2379"),
            Err(EndpointsError::InvalidLine(2))
        );
        assert_eq!(
            Endpoints::new("", "main-0", "10.0.0.2"),
            Err(EndpointsError::PodName)
        );
        let many: Vec<_> = (1..=65).map(|host| format!("10.0.0.{host}")).collect();
        assert_eq!(
            urls(&many.join("\n")),
            Err(EndpointsError::TooManyAddresses)
        );
        assert_eq!(Endpoints::new("", "main-0", ""), Err(EndpointsError::PodIp));
    }

    #[test]
    fn file_is_rendered_only_if_it_can_list_every_member() {
        let one = ["https://node:2380", "https://[fd00::1]:2380"].map(str::to_owned);
        let two = ["http://10.0.0.2:2380".to_owned()];
        assert_eq!(render([&one[..], &two]).unwrap(), "10.0.0.2\nfd00::1\n");
        assert_eq!(render([&one[..1], &two]), None);
        assert_eq!(render([]), None);
    }
}
