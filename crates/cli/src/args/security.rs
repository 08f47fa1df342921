//! The global options `--certs` and `--token-file`, and the arguments of the verbs `certs` and `token`.
//!
//! Certificates encrypt the connections to a cluster, and a token gives a client its rights there. The two
//! long texts below end the `--help` of their verbs. The doc comments on clap's types and fields are also
//! text of `--help`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use pentad_client::{Client, ClientBuilder, Security};

use super::{Global, entries};
use crate::error::{Failure, Result};

pub(super) const CERTS_AFTER_HELP: &str = "\
A cluster has two CAs. One signs the certificates that nodes show to clients (ca.crt). The other signs those that nodes
show to each other (node-ca.crt), so no client can impersonate a node. Create the CAs once, on a machine that is not a
node. Then create a directory for each node:

  pentad certs ca ca
  pentad certs node --ca ca --out n1 10.0.0.1 node1.example
  pentad certs node --ca ca --out n2 10.0.0.2 node2.example

Name every host by which clients or other nodes reach the node; localhost, 127.0.0.1 and ::1 are added. Copy n1 to the
first node, start it with --certs, and give clients a copy of ca.crt. The keys in `ca` admit nodes to the cluster: keep
them off the nodes. Repeat the command to renew certificates before they expire; a node loads new certificates from its
directory without a restart.

To replace the CAs in `ca`, do each step for every node, and copy its directory to the node before the next step:

  pentad certs ca new
  1. cat new/ca.crt >> n1/ca.crt; cat new/node-ca.crt >> n1/node-ca.crt    and give n1/ca.crt to all clients
  2. pentad certs node --ca new --out n1 10.0.0.1 node1.example            the old CAs stay trusted
  3. cp new/ca.crt new/node-ca.crt n1                                      and give new/ca.crt to all clients

You can also use certificates from another CA: PEM files with the names that `pentad certs check` lists. node.crt must
be valid for server and client authentication.";

pub(super) const TOKEN_AFTER_HELP: &str = "\
If connections are encrypted, clients need a token. Create the first token on a node's machine: the node's certificate
has administrator rights.

  pentad --certs /etc/pentad/certs --endpoints 127.0.0.1:7420 token create --name ops --scope admin --out ops.token
  pentad --certs DIR --token-file ops.token --endpoints 10.0.0.1:7420 token create --name shop --scope read,write --out shop.token

The token is shown only once: the cluster stores only its hash. Only its owner can read the file of --out. Without --out
the token goes to standard output; if that is a new file, other users lose their access to it.

With --json, one object: create {\"id\", \"token\"}, or {\"id\", \"file\"} with --out; list, one object for each: {\"id\", \"name\", \"scopes\",
\"namespace\" (null: all), \"prefix\", \"expires_ns\" (null: never)}; revoke {\"revoked\": ID}.";

/// Options of every verb that connects to a cluster, or serves one.
#[derive(Args, Debug, Default)]
pub(crate) struct SecurityArgs {
    /// Encrypt connections with the certificates in this directory [also: PENTAD_CERTS]
    #[arg(long, value_name = "DIR", global = true)]
    pub(crate) certs: Option<PathBuf>,
    /// Authenticate with the token in this file [also: PENTAD_TOKEN_FILE, or the token itself in
    /// PENTAD_TOKEN]
    #[arg(long, value_name = "FILE", global = true)]
    pub(crate) token_file: Option<PathBuf>,
}

impl SecurityArgs {
    /// The settings from the command line, with the environment as fallback.
    pub(crate) fn settings(&self) -> Security {
        let mut security = Security::from_env();
        if let Some(certs) = &self.certs {
            security = security.certs(certs);
        }
        if let Some(file) = &self.token_file {
            security = security.token_file(file);
        }
        security
    }

    /// Whether `--certs` was given. `PENTAD_CERTS` does not count.
    pub(crate) fn names_certs(&self) -> bool {
        self.certs.is_some()
    }
}

impl Global {
    /// A client with the configured encryption and credentials.
    pub(crate) fn client(&self) -> ClientBuilder {
        Client::builder().security(self.security.settings())
    }
}

/// Arguments of `certs`.
#[derive(Args, Debug)]
pub(crate) struct CertsArgs {
    #[command(subcommand)]
    pub(crate) verb: CertsVerb,
}

/// The subcommands of `certs`.
#[derive(Debug, Subcommand)]
pub(crate) enum CertsVerb {
    /// Create the two CAs of a cluster, in a new directory
    Ca {
        /// The directory
        #[arg(value_name = "DIR")]
        dir: PathBuf,
        /// How long the CAs are valid
        #[arg(long, value_name = "TIME", value_parser = entries::parse_duration, default_value = "10years")]
        valid: Duration,
    },
    /// Create or renew the certificates of a node
    Node {
        /// The names and addresses of the node, without a port
        #[arg(value_name = "HOST", required = true)]
        hosts: Vec<String>,
        /// The directory that `certs ca` created
        #[arg(long, value_name = "DIR")]
        ca: PathBuf,
        /// The directory for the node
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// How long the certificates are valid
        #[arg(long, value_name = "TIME", value_parser = entries::parse_duration, default_value = "1year")]
        valid: Duration,
    },
    /// Create or renew the certificate of a client; `token create --certificate` grants its rights
    Client {
        /// The common name
        #[arg(value_name = "NAME", value_parser = parse_common_name)]
        name: String,
        /// The directory that `certs ca` created
        #[arg(long, value_name = "DIR")]
        ca: PathBuf,
        /// The directory for the client
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// How long the certificate is valid
        #[arg(long, value_name = "TIME", value_parser = entries::parse_duration, default_value = "1year")]
        valid: Duration,
    },
    /// Show when the certificates in a directory expire, and whether they match
    Check {
        /// The directory
        #[arg(value_name = "DIR")]
        dir: PathBuf,
        /// Also check that the node's certificates are valid for this host
        #[arg(long, value_name = "HOST")]
        host: Option<String>,
    },
}

/// Arguments of `token`.
#[derive(Args, Debug)]
pub(crate) struct TokenArgs {
    #[command(subcommand)]
    pub(crate) verb: TokenVerb,
}

/// The subcommands of `token`.
#[derive(Debug, Subcommand)]
pub(crate) enum TokenVerb {
    /// Create a token, and write it to a file or to standard output; --namespace limits it to one namespace
    Create {
        /// The purpose of the token
        #[arg(long, value_name = "TEXT", default_value = "")]
        name: String,
        /// The scopes of the token, separated by commas
        #[arg(long, value_name = "SCOPE", value_enum, value_delimiter = ',', required = true)]
        scope: Vec<ScopeName>,
        /// Only keys with this prefix, outside of namespaces unless --namespace names one
        #[arg(long, value_name = "P")]
        prefix: Option<OsString>,
        /// Only the keys outside of namespaces
        #[arg(long)]
        no_namespaces: bool,
        /// Let the token expire after this time, as in 90d
        #[arg(long, value_name = "TIME", value_parser = entries::parse_duration)]
        ttl: Option<Duration>,
        /// Write the token to this new file, which only its owner can read
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
        /// Create no secret; grant the rights to client certificates with this common name
        #[arg(long, value_name = "NAME", value_parser = parse_common_name, conflicts_with = "out")]
        certificate: Option<String>,
    },
    /// List the tokens: id, scopes, limits, expiry, name
    List,
    /// Revoke a token; calls that use it end at once
    Revoke {
        /// The token's id from `token list`; a token has the form pentad_ID_SECRET
        id: String,
    },
}

/// A scope as it is typed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ScopeName {
    /// Read and watch keys
    Read,
    /// Write keys
    Write,
    /// Everything, members and tokens included
    Admin,
}

/// Rejects a name with a port, because a certificate cannot hold one.
pub(crate) fn check_host(host: &str) -> Result<()> {
    // An IPv6 address has colons, but no port.
    let is_ip_address = host.parse::<std::net::IpAddr>().is_ok();
    let is_host_name = !host.is_empty() && !host.contains([':', '/', ' ']);
    if is_ip_address || is_host_name {
        return Ok(());
    }
    Err(Failure::Usage(format!(
        "{host:?} is not a host name: write it without a port, as in 10.0.0.1 or node1.example"
    )))
}

/// Checks the common name of a client's certificate. X.509 limits that name to 64 characters.
fn parse_common_name(text: &str) -> std::result::Result<String, &'static str> {
    let has_valid_length = (1..=64).contains(&text.chars().count());
    if !has_valid_length || text.contains(char::is_control) {
        return Err("a common name has 1 to 64 characters, and no control character");
    }
    Ok(text.to_owned())
}
