//! `Tokens`: creates, lists and revokes the tokens with which clients authenticate. `Client::tokens` returns
//! it.
//!
//! A token is an id and a secret. Its *grant* lists its rights. The namespace `TOKENS` has one entry for each
//! token: the key is the id, and the value is a `TokenRecord` with the grant and the hash of the secret. The
//! rights of a client certificate are stored in the same way, without a secret.
//!
//! Invariant: tokens are entries of an ordinary namespace that only administrators can reach. They are
//! therefore replicated, backed up and restored like all other data.

use futures_util::{StreamExt as _, TryStreamExt as _};
use pentad_protocol::security::{Grant, TOKENS, Token, TokenRecord, certificate_id};
use pentad_protocol::wire::{Failure, FailureKind, Row};
use pentad_protocol::{Batch, Caller, Keys, PageRequest};
use prost::Message as _;

/// The tokens of a cluster, over a [`Caller`]. All methods need the admin scope or the certificate of a node.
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
pub struct Tokens<C> {
    keys: Keys<C>,
}

impl<C: Caller + Clone> Tokens<C> {
    /// Tokens over `caller`.
    pub fn new(caller: C) -> Self {
        Self { keys: Keys::new(caller) }
    }

    /// Creates a token with the rights in `grant`. The token is valid when this returns.
    ///
    /// # Errors
    ///
    /// `INVALID_INPUT` for a grant without a scope. Like all methods here, it also fails if the [`Caller`]
    /// fails.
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
        self.keys.make_namespace(TOKENS).await?;
        let mut batch = Batch::new();
        batch.put(id, record.encode_to_vec());
        self.keys.clone().in_namespace(TOKENS).commit(batch).await?;
        Ok(())
    }

    /// All tokens, by id.
    ///
    /// # Errors
    ///
    /// `DAMAGED` for a record that cannot be read.
    pub async fn list(&self) -> Result<Vec<(String, Grant)>, Failure> {
        let keys = self.keys.clone().in_namespace(TOKENS);
        let rows: Vec<_> = match keys.rows(PageRequest::default()).boxed().try_collect().await {
            // The namespace does not exist before the first token.
            Err(failure) if failure.kind() == FailureKind::KeyNotFound => Vec::new(),
            rows => rows?,
        };
        rows.into_iter().map(decode_token).collect()
    }

    /// Revokes a token and returns whether it existed. Nodes refuse it from their next call on.
    ///
    /// # Errors
    ///
    /// If the [`Caller`] fails.
    pub async fn revoke(&self, id: &str) -> Result<bool, Failure> {
        let mut batch = Batch::new();
        batch.delete(id);
        match self.keys.clone().in_namespace(TOKENS).commit(batch).await {
            Ok(result) => Ok(result.deleted > 0),
            // Without the namespace there is no token to revoke.
            Err(failure) if failure.kind() == FailureKind::KeyNotFound => Ok(false),
            Err(failure) => Err(failure),
        }
    }
}

/// The id and the rights of the token that `row` stores.
fn decode_token(row: Row) -> Result<(String, Grant), Failure> {
    let id = String::from_utf8_lossy(&row.key).into_owned();
    let Ok(record) = TokenRecord::decode(row.value) else {
        let text = format!("the record of the token {id} cannot be read; revoke it");
        return Err(Failure::new(FailureKind::Damaged, text));
    };
    Ok((id, record.grant()))
}
