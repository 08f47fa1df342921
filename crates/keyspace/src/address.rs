//! `Address`: the location of a store, as users write it.

use std::ffi::OsStr;
use std::path::PathBuf;

use crate::error::{Error, ErrorKind, Result};

/// The port of a node whose address names none.
const PORT: u16 = 7420;

/// The location of a store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    /// A path, such as `data.pentad`. A path that looks like a URL needs `./` in front.
    Directory(PathBuf),
    /// Some nodes of a cluster, each as `HOST:PORT`, from `pentad://a:7420,b:7420`.
    Cluster(Vec<String>),
    /// Any other URL, such as `s3://bucket/prefix`.
    Bucket(String),
}

impl Address {
    /// Parses an address.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] if the address of a cluster is not a list of hosts and ports.
    pub fn parse(address: impl AsRef<OsStr>) -> Result<Self> {
        let address = address.as_ref();
        let is_scheme = |name: &str| name.len() > 1 && name.bytes().all(|byte| byte.is_ascii_alphanumeric());
        match address.to_str().and_then(|text| text.split_once("://")).filter(|(scheme, _)| is_scheme(scheme))
        {
            None => Ok(Self::Directory(address.into())),
            Some((scheme, nodes)) if scheme.eq_ignore_ascii_case("pentad") => {
                let nodes = nodes.strip_suffix('/').unwrap_or(nodes).split(',');
                nodes.map(|node| endpoint(node.trim())).collect::<Result<_>>().map(Self::Cluster)
            }
            Some(_) => Ok(Self::Bucket(address.to_string_lossy().into_owned())),
        }
    }
}

fn endpoint(node: &str) -> Result<String> {
    let refused = |cause: &str| {
        let text = format!("the address of a cluster is pentad://HOST:PORT,HOST:PORT, and {cause}");
        Err(Error::new(ErrorKind::InvalidInput, text))
    };
    // The text may hold a secret, so these two messages do not repeat it.
    if node.contains('@') {
        return refused("it takes no user or token; set PENTAD_TOKEN");
    }
    if node.contains(['/', '?', '#']) {
        return refused("it takes no path or query");
    }
    let (host, port) = match node.rsplit_once(':') {
        Some((host, port)) if !node.ends_with(']') => (host, port.parse().ok()),
        _ => (node, Some(PORT)),
    };
    match port {
        _ if host.is_empty() => refused("a host is missing"),
        _ if host.contains(':') && !host.starts_with('[') => {
            refused(&format!("{node:?} needs its host in brackets"))
        }
        Some(port @ 1..) => Ok(format!("{host}:{port}")),
        _ => refused(&format!("{node:?} has no port from 1 to 65535")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_scheme_at_the_beginning_makes_a_url() {
        for url in ["s3://bucket", "file:///srv/a", "ftp://host/a"] {
            assert_eq!(Address::parse(url).unwrap(), Address::Bucket(url.to_owned()));
        }
        for path in ["s3", "s3:/bucket", "./s3://bucket", "a/b://c", "://a", "C://data"] {
            assert_eq!(Address::parse(path).unwrap(), Address::Directory(path.into()));
        }
    }

    #[test]
    fn a_cluster_is_a_list_of_hosts_and_ports() {
        let nodes = ["a:1", "b:7420", "[::1]:7420", "[::2]:3"].map(str::to_owned).into();
        assert_eq!(Address::parse("PENTAD://a:1, b,[::1],[::2]:3/").unwrap(), Address::Cluster(nodes));
        for nodes in
            ["", "a,", ":1", "a:0", "a:x", "a:65536", "::1", "a/secret", "secret@a", "a?token=secret"]
        {
            let error = Address::parse(format!("pentad://{nodes}")).unwrap_err();
            assert!(
                error.kind() == ErrorKind::InvalidInput && !error.to_string().contains("secret"),
                "{error}"
            );
        }
    }
}
