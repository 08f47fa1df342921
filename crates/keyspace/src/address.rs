//! `Address`: the location of a store, as users write it.
//!
//! `Address::parse` decides by the text alone:
//!
//! | text | address |
//! | --- | --- |
//! | `pentad://a:7420,b` | a cluster; a node without a port gets 7420 |
//! | any other `SCHEME://…` | a bucket |
//! | everything else | a directory |
//!
//! So a mistyped URL such as `pentad:/a` would be a directory, and opening it would create an empty store.
//! `Address::resolve` prevents that: it refuses a path that does not exist and looks like a URL or like
//! nodes.

use std::ffi::OsStr;
use std::net::IpAddr;
use std::path::PathBuf;

use crate::error::{Error, ErrorKind, Result};

/// The port of a node whose address names none.
const DEFAULT_PORT: u16 = 7420;
/// A name with a lower number after its colon, such as `shard:3` or `backup-12:30`, is more likely a
/// directory than a node.
const LIKELY_PORT_MIN: u16 = 1024;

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
    /// Parses the address of a store to open or create, so that a mistyped URL does not become a directory.
    ///
    /// # Errors
    ///
    /// As [`Address::parse`]. Also [`ErrorKind::InvalidInput`] for a path that does not exist and looks like
    /// nodes or a URL, such as `a:7420,b:7420` or `s3:/bucket`. With `./` in front, every path is accepted.
    pub fn resolve(address: impl AsRef<OsStr>) -> Result<Self> {
        let address = Self::parse(address)?;
        let Self::Directory(path) = &address else { return Ok(address) };
        // The text may hold a secret, so the message does not repeat it.
        let advice = match path.to_str() {
            Some(text) if is_mistyped_url(text) => {
                "a mistyped URL; write pentad://HOST:PORT,HOST:PORT or, for a bucket, SCHEME://BUCKET/PREFIX"
            }
            Some(text) if names_nodes(text) => "the nodes of a cluster; write pentad://HOST:PORT,HOST:PORT",
            _ => return Ok(address),
        };
        if path.exists() {
            return Ok(address);
        }
        let message =
            format!("the address looks like {advice}; for a new directory of that name, put ./ before it");
        Err(Error::new(ErrorKind::InvalidInput, message))
    }

    /// Parses an address, without a look at the file system.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] if the address of a cluster is not a list of hosts and ports.
    pub fn parse(address: impl AsRef<OsStr>) -> Result<Self> {
        let address = address.as_ref();
        // A single letter is a drive of Windows, as in `C://data`.
        let is_scheme = |name: &str| name.len() > 1 && name.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let url = address.to_str().and_then(|text| text.split_once("://"));
        match url.filter(|(scheme, _)| is_scheme(scheme)) {
            None => Ok(Self::Directory(address.into())),
            Some((scheme, nodes)) if scheme.eq_ignore_ascii_case("pentad") => {
                let nodes = nodes.trim_suffix('/').split(',');
                nodes.map(|node| endpoint(node.trim())).collect::<Result<_>>().map(Self::Cluster)
            }
            Some(_) => Ok(Self::Bucket(address.to_string_lossy().into_owned())),
        }
    }
}

/// Whether a path is a URL with a missing slash or colon, such as `s3:/bucket`, `pentad//a` or
/// `pentad:a:7420`. A URL with other text before its scheme, such as `a,pentad://b`, counts too.
fn is_mistyped_url(path: &str) -> bool {
    let Some(scheme_end) = path.find([':', '/']) else { return false };
    let (scheme, after_scheme) = path.split_at(scheme_end);
    let is_known_scheme =
        ["pentad", "s3", "gs", "az", "file", "http", "https"].contains(&&*scheme.to_ascii_lowercase());
    let has_broken_separator =
        [":/", ":\\", "//"].iter().any(|separator| after_scheme.starts_with(separator));
    let lacks_both_slashes = after_scheme.strip_prefix(':').is_some_and(names_nodes);
    if is_known_scheme && (has_broken_separator || lacks_both_slashes) {
        return true;
    }
    // Text before a scheme. A single letter is a drive, and text with a slash is the start of a real path.
    path.split_once("://").is_some_and(|(start, _)| start.len() > 1 && !start.contains('/'))
}

/// Whether a path begins with one node or a list of nodes, such as `a:7420/orders` or `10.0.0.1,10.0.0.2`.
fn names_nodes(path: &str) -> bool {
    let (first_component, subpath) = path.split_once('/').unwrap_or((path, ""));
    // Leave out a user or a token before an `@`.
    let nodes = first_component.rsplit_once('@').map_or(first_component, |(_, nodes)| nodes);
    let is_ip = |host: &str| host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    let is_host_and_port = |node: &str| {
        let Some((host, port)) = node.rsplit_once(':') else { return false };
        // With a clear sign of a host, any port counts. Otherwise only a high port does.
        let is_surely_host = is_ip(host) || host == "localhost" || nodes.contains(',');
        port.parse::<u16>().is_ok_and(|port| is_surely_host || port >= LIKELY_PORT_MIN)
    };
    // An IP address without a port counts only if no path follows: `10.0.0.1/data` is a directory.
    nodes.split([',', ';', ' ']).any(|node| is_host_and_port(node) || (subpath.is_empty() && is_ip(node)))
}

/// Checks one node of a cluster's address, and returns it as `HOST:PORT`.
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
    // In an IPv6 address without a port, such as `[::1]`, the last colon belongs to the host. `port` is
    // `None` if the text after the colon is no 16-bit number.
    let (host, port) = match node.rsplit_once(':') {
        Some((host, port)) if !node.ends_with(']') => (host, port.parse().ok()),
        _ => (node, Some(DEFAULT_PORT)),
    };
    if host.is_empty() {
        return refused("a host is missing");
    }
    if host.contains(':') && !host.starts_with('[') {
        return refused(&format!("{node:?} needs its host in brackets"));
    }
    match port {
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
    fn f31_nodes_and_mistyped_urls_are_not_new_directories() {
        // A `|` separates the cases. Each is refused without showing a secret, and accepted with `./` in
        // front.
        let refused = "a:1,b:2|a:7420, b|a:7420;b:7420|db.example:7420/|localhost:80|:7420|[::1]:1|10.0.0.1,10.0.0.2|\
                       secret@a:7420|a:7420/orders|pentad:/a|pentad:a:7420|pentad//a| pentad://a|S3:/bucket|a,pentad://b";
        for text in refused.split('|') {
            let message = Address::resolve(text).expect_err(text).to_string();
            assert!(message.contains("pentad://") && !message.contains("secret"), "{text}: {message}");
            Address::resolve(format!("./{text}")).unwrap();
        }

        // These only resemble nodes or URLs, and are ordinary paths.
        for path in
            ["a,b", "shard:3", "2026-01-31T12:30:00", "/srv/a:7420", "s3/a", "pentad", "10.0.0.1/data"]
        {
            assert_eq!(Address::resolve(path).unwrap(), Address::Directory(path.into()));
        }
    }

    #[test]
    fn a_cluster_is_a_list_of_hosts_and_ports() {
        let nodes = ["a:1", "b:7420", "[::1]:7420", "[::2]:3"].map(str::to_owned).into();
        assert_eq!(Address::parse("PENTAD://a:1, b,[::1],[::2]:3/").unwrap(), Address::Cluster(nodes));

        // Malformed lists are refused, and the message shows no secret.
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
