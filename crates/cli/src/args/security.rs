//! `--certs` and `--token-file`, and the arguments of `certs` and `token`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use pentad_client::{Client, ClientBuilder, Security};

use super::{Global, entries};
use crate::error::{Failure, Result};

pub(super) const CERTS_AFTER_HELP: &str = "\
Two CAs sign the certificates of a cluster: what nodes show to clients (ca.crt), and what they show to each other (node-ca.crt). So
no client can pass for a node. Make the CAs once, on a machine that is not a node, and a directory for each node:

  pentad certs ca ca
  pentad certs node --ca ca --out n1 10.0.0.1 node1.example
  pentad certs node --ca ca --out n2 10.0.0.2 node2.example

Name every host by which clients or other nodes reach the node; localhost, 127.0.0.1 and ::1 are added. Bring n1 to the first node, start it with
--certs, and give clients a copy of ca.crt. The keys in `ca` admit nodes to the cluster: keep them off the nodes. The same command
makes new certificates before the old ones end; a node that finds them in its directory uses them without a restart.

To change from the CAs in `ca` to new ones, do each step for every node, and bring its directory to it before the next step:

  pentad certs ca new
  1. cat new/ca.crt >> n1/ca.crt; cat new/node-ca.crt >> n1/node-ca.crt    and give n1/ca.crt to all clients
  2. pentad certs node --ca new --out n1 10.0.0.1 node1.example            the old CAs stay trusted
  3. cp new/ca.crt new/node-ca.crt n1                                      and give new/ca.crt to all clients

Certificates of another CA do as well: PEM files with the names that `pentad certs check` lists. node.crt must be good for servers and clients.";

pub(super) const TOKEN_AFTER_HELP: &str = "\
Where connections are encrypted, clients need a token. The first one is made on the machine of a node: its certificate is that of an
administrator.

  pentad --certs /etc/pentad/certs --endpoints 127.0.0.1:7420 token create --name ops --scope admin --out ops.token
  pentad --certs DIR --token-file ops.token --endpoints 10.0.0.1:7420 token create --name shop --scope read,write --out shop.token

The token is written once: the cluster stores its hash alone. Only its owner can read the file of --out. Without --out the token goes to
standard output; if that is a new file, other users lose their access to it.

With --json, one object: create {\"id\", \"token\"}, or {\"id\", \"file\"} with --out; list, one object for each: {\"id\", \"name\", \"scopes\",
\"namespace\" (null: all), \"prefix\", \"expires_ns\" (null: never)}; revoke {\"revoked\": ID}.";

/// Options of every verb that speaks to a cluster, or serves one.
#[derive(Args, Debug, Default)]
pub(crate) struct SecurityArgs {
    /// Encrypt connections with the certificates in this directory [also: PENTAD_CERTS]
    #[arg(long, value_name = "DIR", global = true)]
    certs: Option<PathBuf>,
    /// Authenticate with the token in this file [also: PENTAD_TOKEN_FILE, or the token itself in
    /// PENTAD_TOKEN]
    #[arg(long, value_name = "FILE", global = true)]
    token_file: Option<PathBuf>,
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

    /// Whether the command line itself names certificates.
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
    /// Make the two CAs of a cluster, in a new directory
    Ca {
        /// The directory
        #[arg(value_name = "DIR")]
        dir: PathBuf,
        /// How long they are good for
        #[arg(long, value_name = "TIME", value_parser = entries::time, default_value = "10years")]
        valid: Duration,
    },
    /// Make the certificates of a node, or renew them
    Node {
        /// The names and addresses of the node, without a port
        #[arg(value_name = "HOST", required = true)]
        hosts: Vec<String>,
        /// The directory that `certs ca` has made
        #[arg(long, value_name = "DIR")]
        ca: PathBuf,
        /// The directory for the node
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
        /// How long they are good for
        #[arg(long, value_name = "TIME", value_parser = entries::time, default_value = "1year")]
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
    /// Make a token, and write it to a file or to standard output; --namespace limits it to one namespace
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
        /// Let the token expire after this time, as in 90d
        #[arg(long, value_name = "TIME", value_parser = entries::time)]
        ttl: Option<Duration>,
        /// Write the token to this new file, which only its owner can read
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// List the tokens: id, scopes, limits, end, name
    List,
    /// Revoke a token; calls that use it end at once
    Revoke {
        /// Its id, as `token list` shows it, or the token itself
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

/// Refuses a name with a port, which a certificate has no place for.
pub(crate) fn check_host(host: &str) -> Result<()> {
    let is_address = host.parse::<std::net::IpAddr>().is_ok();
    if is_address || (!host.is_empty() && !host.contains([':', '/', ' '])) {
        return Ok(());
    }
    Err(Failure::Usage(format!(
        "{host:?} is not the name of a host: write it without a port, as in 10.0.0.1 or node1.example"
    )))
}
