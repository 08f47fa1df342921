//! `Tokens`: creates, lists and revokes the tokens with which clients authenticate. `Client::tokens` returns
//! it.
//!
//! A token is an id and a secret. Its *grant* lists its rights. The namespace `TOKENS` has one entry for each
//! token: the key is the id, and the value is a `TokenRecord` with the grant and the hash of the secret. The
//! rights of a client certificate are stored in the same way, without a secret.
//!
//! Invariant: tokens are entries of an ordinary namespace that only administrators can reach. They are
//! therefore replicated, backed up and restored like all other data.

use std::sync::Arc;

use futures_util::TryStreamExt as _;
use pentad_keyspace::{Batch, Consistency, KeyRange, Keyspace, Row, Scan};
use pentad_protocol::keyspace::calls::make_namespace;
use pentad_protocol::security::{Grant, TOKENS, Token, TokenRecord, certificate_id};
use pentad_protocol::wire::{Failure, FailureKind};
use prost::Message as _;

use crate::Client;

/// The tokens of a cluster. All methods need the admin scope or the certificate of a node.
///
/// ```no_run
/// use pentad_client::security::{Grant, Scope};
///
/// # async fn example(client: pentad_client::Client) -> Result<(), pentad_client::Failure> {
/// let grant = Grant { name: "shop".into(), scopes: vec![Scope::Read, Scope::Write], ..Grant::default() };
/// let token = client.tokens().create(grant).await?;
/// println!("{}", token.reveal()); // it is stored nowhere, and cannot be shown again
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Tokens<'c> {
    client: &'c Client,
}

impl<'c> Tokens<'c> {
    pub(crate) fn new(client: &'c Client) -> Self {
        Self { client }
    }

    fn keyspace(&self) -> &Arc<dyn Keyspace> {
        &self.client.direct_interfaces().0
    }

    /// Creates a token with the rights in `grant`. The token is valid when this returns.
    ///
    /// # Errors
    ///
    /// `INVALID_INPUT` for a grant without a scope. Like all methods here, it also fails if no node
    /// accepts the call.
    pub async fn create(&self, grant: Grant) -> Result<Token, Failure> {
        let token = Token::draw()?;
        self.store_record(&token.id(), token.record(grant)).await?;
        Ok(token)
    }

    /// Grants rights to the client certificates with this common name, in place of their earlier rights.
    /// Returns the id for [`Tokens::revoke`].
    ///
    /// # Errors
    ///
    /// As [`Tokens::create`].
    pub async fn grant_certificate(&self, name: &str, grant: Grant) -> Result<String, Failure> {
        let id = certificate_id(name);
        self.store_record(&id, TokenRecord::without_secret(grant)).await?;
        Ok(id)
    }

    /// Stores `record` under `id`. The first record creates the namespace.
    async fn store_record(&self, id: &str, record: TokenRecord) -> Result<(), Failure> {
        if record.scopes.is_empty() {
            return Err(Failure::invalid("a token needs a scope: read, write or admin"));
        }
        make_namespace(self.client, TOKENS).await?;
        let mut batch = Batch::new();
        batch.in_namespace(TOKENS).put(id, record.encode_to_vec());
        self.keyspace().commit(batch).await?;
        Ok(())
    }

    /// All tokens, by id.
    ///
    /// # Errors
    ///
    /// `DAMAGED` for a record that cannot be read.
    pub async fn list(&self) -> Result<Vec<(String, Grant)>, Failure> {
        // The namespace does not exist before the first token.
        let Some(tokens) = self.keyspace().find_namespace(TOKENS, Consistency::Linearizable).await? else {
            return Ok(Vec::new());
        };
        let (_sequence, rows) = tokens.scan(Scan::new(KeyRange::ALL), Consistency::Linearizable).await?;
        let rows: Vec<_> = rows.try_collect().await?;
        rows.into_iter().map(decode_token).collect()
    }

    /// Revokes a token and returns whether it existed. Nodes refuse it from their next call on.
    ///
    /// # Errors
    ///
    /// If no node accepts the call.
    pub async fn revoke(&self, id: &str) -> Result<bool, Failure> {
        let mut batch = Batch::new();
        batch.in_namespace(TOKENS).delete(id);
        match self.keyspace().commit(batch).await.map_err(Failure::from) {
            Ok(result) => Ok(result.deleted > 0),
            // Without the namespace there is no token to revoke.
            Err(failure) if failure.kind() == FailureKind::KeyNotFound => Ok(false),
            Err(failure) => Err(failure),
        }
    }
}

/// The id and the rights of the token that `row` stores.
fn decode_token(row: Row) -> Result<(String, Grant), Failure> {
    let (key, value) = row.into_pair();
    let id = String::from_utf8_lossy(&key).into_owned();
    let Ok(record) = TokenRecord::decode(value) else {
        let text = format!("the record of the token {id} cannot be read; revoke it");
        return Err(Failure::new(FailureKind::Damaged, text));
    };
    Ok((id, record.grant()))
}
