//! Encryption and authentication: certificates, tokens, and the connections that use them.
//!
//! Two CAs are in use. The first signs the certificates that nodes present to clients, the second those that
//! nodes present to each other. A client that trusts the first CA can therefore never pass as a node. Clients
//! authenticate with a token or a certificate.
//!
//! | file | contents |
//! | --- | --- |
//! | `settings` | [`Security`], the settings of a program |
//! | `files` | the names and contents of the files in a directory of certificates |
//! | `credentials` | the TLS configurations made from these files, replaced when the files change |
//! | `chain` | checks whether a certificate is valid for a host |
//! | `presented` | checks whether others accept the certificates of a node |
//! | `connector` | encrypted connections to nodes |
//! | `fault` | explains failed handshakes, with the remedy |
//! | `identity` | identifies a client by its certificate |
//! | `validity` | reads the expiry and the name of a certificate |
//! | `secrets` | removes tokens and keys from messages |
//! | `token` | tokens, and the records that nodes store of them |

mod chain;
mod connector;
mod credentials;
mod fault;
mod files;
mod identity;
mod presented;
mod secrets;
mod settings;
mod short_file;
mod token;
mod validity;

pub use chain::{check_address, check_chain};
pub use connector::{Connector, Encrypted};
pub use credentials::{CLIENT_PROTOCOL, NODE_PROTOCOL};
pub use credentials::{Credentials, News, Role};
pub use fault::{Fault, explain};
pub use files::{
    CA, CA_KEY, CLIENT, CLIENT_CA, CLIENT_KEY, NODE, NODE_CA, NODE_CA_KEY, NODE_KEY, SERVER, SERVER_KEY,
    TOKEN,
};
pub use identity::Identity;
pub use secrets::redact;
pub use settings::Security;
#[doc(hidden)]
pub use short_file::{read_short_file, read_short_text};
#[doc(hidden)]
pub use token::random_bytes;
pub use token::{Grant, Scope, TOKENS, Token, TokenRecord, certificate_id};
pub use validity::{date, not_after};
