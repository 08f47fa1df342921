//! Client tokens, and the records that the cluster stores of them.
//!
//! A token has the form `pentad_ID_SECRET`, with 8 and 32 random bytes in hexadecimal.
//!
//! 1. A client draws a [`Token`], and shows it to its user once.
//! 2. It stores a [`TokenRecord`] under the token's id, in the namespace [`TOKENS`]. The record has the
//!    SHA-256 of the secret, and the rights of the token, its [`Grant`].
//! 3. A client sends the token with its calls. The node finds the record by the id, and compares the hashes.
//!
//! The rights of a client certificate are a record without a secret, under its [`certificate_id`].
//!
//! Invariant: the cluster never writes the secret to a disk.

use std::fmt;

use bytes::Bytes;
use hex::FromHex;
use prost::Message;
use ring::digest::{SHA256, digest};
use subtle::ConstantTimeEq as _;

use crate::wire::{Failure, FailureKind};

/// The namespace with the token records. Only administrators can reach it.
pub const TOKENS: &str = "pentad-tokens";

const PREFIX: &str = "pentad";
const ID_BYTES: usize = 8;
const SECRET_BYTES: usize = 32;

/// A right that a token grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// Read and watch keys.
    Read,
    /// Write keys. Results that reveal previous values need [`Scope::Read`] as well. The number of deleted or
    /// changed keys does not.
    Write,
    /// Everything: members, tokens, all keys in all namespaces.
    Admin,
}

/// The rights of a token and its expiry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Grant {
    /// The purpose of the token, for people who read the list.
    pub name: String,
    /// The granted rights.
    pub scopes: Vec<Scope>,
    /// Restricts the token to one namespace; an empty name means the default keyspace. `None` allows all.
    pub namespace: Option<String>,
    /// Restricts the token to keys with this prefix.
    pub prefix: Bytes,
    /// The expiry in nanoseconds since 1970-01-01 UTC; `None` means never.
    pub expires_ns: Option<u64>,
}

/// The record that the cluster stores of a token.
#[derive(Clone, PartialEq, Message)]
pub struct TokenRecord {
    /// The SHA-256 of the secret.
    #[prost(bytes = "bytes", tag = "1")]
    pub secret_hash: Bytes,
    /// The scopes: 1 is read, 2 write, 3 admin. Others are ignored.
    #[prost(uint32, repeated, tag = "2")]
    pub scopes: Vec<u32>,
    /// See [`Grant::namespace`].
    #[prost(string, optional, tag = "3")]
    pub namespace: Option<String>,
    /// See [`Grant::prefix`].
    #[prost(bytes = "bytes", tag = "4")]
    pub prefix: Bytes,
    /// See [`Grant::expires_ns`].
    #[prost(uint64, optional, tag = "5")]
    pub expires_ns: Option<u64>,
    /// See [`Grant::name`].
    #[prost(string, tag = "6")]
    pub name: String,
}

/// A token in the hands of a client.
#[derive(Clone)]
pub struct Token {
    id: [u8; ID_BYTES],
    secret: [u8; SECRET_BYTES],
}

impl Token {
    /// A new token, with a random id and secret.
    ///
    /// # Errors
    ///
    /// If the operating system returns no random bytes.
    pub fn draw() -> Result<Self, Failure> {
        Ok(Self { id: random_bytes()?, secret: random_bytes()? })
    }

    /// Parses a token; `None` if `text` is not one.
    pub fn parse(text: &str) -> Option<Self> {
        let (id, secret) = text.strip_prefix(PREFIX)?.strip_prefix('_')?.split_once('_')?;
        Some(Self { id: FromHex::from_hex(id).ok()?, secret: FromHex::from_hex(secret).ok()? })
    }

    /// The id, which is not secret.
    pub fn id(&self) -> String {
        hex::encode(self.id)
    }

    /// The complete token. Anyone who has this text can use it.
    pub fn reveal(&self) -> String {
        format!("{PREFIX}_{}_{}", hex::encode(self.id), hex::encode(self.secret))
    }

    /// The record for the cluster to store.
    pub fn record(&self, grant: Grant) -> TokenRecord {
        TokenRecord { secret_hash: self.secret_hash(), ..TokenRecord::without_secret(grant) }
    }

    /// The SHA-256 of the secret.
    pub fn secret_hash(&self) -> Bytes {
        Bytes::copy_from_slice(digest(&SHA256, &self.secret).as_ref())
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").field("id", &self.id()).finish_non_exhaustive()
    }
}

/// The id of the record with the rights of client certificates that have this common name.
pub fn certificate_id(name: &str) -> String {
    format!("cert:{name}")
}

impl TokenRecord {
    /// A record with the rights of `grant` and an empty hash, which matches no token.
    #[doc(hidden)]
    pub fn without_secret(grant: Grant) -> Self {
        let Grant { name, scopes, namespace, prefix, expires_ns } = grant;
        let scopes = scopes.into_iter().map(Scope::number).collect();
        Self { secret_hash: Bytes::new(), scopes, namespace, prefix, expires_ns, name }
    }

    /// Whether `secret_hash` is the hash in this record. Compares in constant time.
    pub fn fits(&self, secret_hash: &[u8]) -> bool {
        // A record without a secret must not match an empty hash.
        let has_secret = self.secret_hash.len() == SHA256.output_len();
        has_secret && bool::from(self.secret_hash.ct_eq(secret_hash))
    }

    /// Whether the token has a scope. The admin scope includes all others.
    pub fn has(&self, scope: Scope) -> bool {
        self.scopes.contains(&scope.number()) || self.scopes.contains(&Scope::Admin.number())
    }

    /// The rights of the token.
    pub fn grant(&self) -> Grant {
        let all_scopes = [Scope::Read, Scope::Write, Scope::Admin];
        Grant {
            name: self.name.clone(),
            scopes: all_scopes.into_iter().filter(|scope| self.scopes.contains(&scope.number())).collect(),
            namespace: self.namespace.clone(),
            prefix: self.prefix.clone(),
            expires_ns: self.expires_ns,
        }
    }
}

impl Scope {
    /// The number that stands for this scope in a stored record.
    fn number(self) -> u32 {
        match self {
            Self::Read => 1,
            Self::Write => 2,
            Self::Admin => 3,
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "admin",
        })
    }
}

/// Random bytes from the operating system, for an id or a secret.
pub fn random_bytes<const N: usize>() -> Result<[u8; N], Failure> {
    let mut bytes = [0; N];
    if let Err(error) = getrandom::fill(&mut bytes) {
        let text = format!("the operating system returned no random bytes: {error}");
        return Err(Failure::new(FailureKind::Io, text));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_read_as_it_was_shown_and_fits_its_record_alone() {
        let token = Token::draw().unwrap();
        let other_token = Token::draw().unwrap();
        let text = token.reveal();
        let parsed = Token::parse(&text).unwrap();
        assert_eq!((parsed.id(), parsed.reveal()), (token.id(), text.clone()));

        // The record matches only this token, and grants only its scope.
        let record = token.record(Grant { scopes: vec![Scope::Write], ..Grant::default() });
        assert!(record.fits(&parsed.secret_hash()) && !record.fits(&other_token.secret_hash()));
        assert!(!record.fits(b"") && !TokenRecord::default().fits(b""), "no secret is none");
        assert!(record.has(Scope::Write) && !record.has(Scope::Read) && !record.has(Scope::Admin));

        // Neither the debug output nor the stored record has the secret. In the text, the secret begins after
        // the 24 characters of `pentad_ID_`.
        let shown = format!("{token:?} {record:?}");
        assert!(shown.contains(&token.id()) && !shown.contains(&text[24..40]), "{shown}");
        assert!(!record.encode_to_vec().windows(SECRET_BYTES).any(|bytes| bytes == token.secret));
    }

    #[test]
    fn f24_what_is_no_token_is_not_read() {
        let good = Token::draw().unwrap().reveal();
        for bad in [
            "",
            "pentad__",
            &good[1..],
            &good[..good.len() - 1],
            &format!("{good}0"),
            &good.replace('_', "-"),
        ] {
            assert!(Token::parse(bad).is_none(), "{bad}");
        }
        // Characters of two bytes must not cause a panic.
        assert!(Token::parse(&good.replace(|digit: char| digit.is_ascii_digit(), "é")).is_none());
    }
}
