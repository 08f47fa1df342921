//! Users, with a unique index on their email addresses.
//!
//! Invariant: a user and its row of the index change in one transaction.

use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use pentad_any::{AsyncStore, Codec, PageRequest, TableDefinition};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::jobs::{self, Job};
use crate::logins::{Digest, LoggedIn, digest};

/// JSON, so that a user can gain fields.
pub(crate) const USERS: TableDefinition<u64, User> = TableDefinition::new("users");
/// The id of the user, and the digest of the secret.
pub(crate) const BY_EMAIL: TableDefinition<&str, (u64, Digest)> =
    TableDefinition::new("users by email").with_codec(Codec::Postcard);

const TAKEN: Error = Error::Refused(StatusCode::CONFLICT, "this email address is taken");
const MISSING: Error = Error::Refused(StatusCode::NOT_FOUND, "there is no such user");

#[derive(Deserialize, Serialize)]
pub(crate) struct User {
    id: u64,
    email: String,
    pub(crate) credits: u32,
}

#[derive(Deserialize)]
pub(crate) struct SignUp {
    email: String,
    secret: String,
}

fn normalized(email: &str) -> Result<String> {
    let invalid = Error::Refused(StatusCode::BAD_REQUEST, "this is not an email address");
    if email.contains('@') && email.len() <= 254 { Ok(email.to_lowercase()) } else { Err(invalid) }
}

/// Returns the id. A repeated request gets the same one.
pub(crate) async fn sign_up(State(store): State<AsyncStore>, Json(form): Json<SignUp>) -> Result<Json<u64>> {
    if form.secret.len() < 32 {
        return Err(Error::Refused(StatusCode::BAD_REQUEST, "the secret needs 32 random characters"));
    }
    let (email, secret) = (normalized(&form.email)?, digest(&form.secret));
    // Outside of the transaction, so that two sign-ups do not conflict. A refused one leaves a gap.
    let id = store.increment("last user id", 1).await?.unsigned_abs();
    let signed_up = store.try_transact(async |transaction| {
        if let Some((owner, known)) = transaction.table(BY_EMAIL).get(&email).await? {
            return if known == secret { Ok(owner) } else { Err(TAKEN) };
        }
        transaction.table(BY_EMAIL).put(&email, (id, secret))?;
        transaction.table(USERS).put(id, User { id, email: email.clone(), credits: 0 })?;
        jobs::add(transaction, id, Job::Welcome)?;
        Ok(id)
    });
    signed_up.await.map(Json)
}

pub(crate) async fn me(State(store): State<AsyncStore>, LoggedIn(id): LoggedIn) -> Result<Json<User>> {
    store.table(USERS).get(id).await?.map(Json).ok_or(MISSING)
}

pub(crate) async fn change_email(
    State(store): State<AsyncStore>,
    LoggedIn(id): LoggedIn,
    Json(email): Json<String>,
) -> Result<Json<User>> {
    let email = normalized(&email)?;
    let changed = store.try_transact(async |transaction| {
        let user = transaction.table(USERS).get(id).await?.ok_or(MISSING)?;
        let mut index = transaction.table(BY_EMAIL);
        match index.get_many(&[&user.email, &email]).await?[..] {
            [_, Some((owner, _))] => return if owner == id { Ok(user) } else { Err(TAKEN) },
            [Some(row), _] => index.delete(&user.email).put(&email, row)?,
            _ => return Err(MISSING),
        };
        let user = User { email, ..user };
        transaction.table(USERS).put(id, &user)?;
        Ok(user)
    });
    changed.await.map(Json)
}

#[derive(Deserialize)]
pub(crate) struct Paging {
    limit: Option<usize>,
    after: Option<String>,
}

#[derive(Serialize)]
pub(crate) struct List {
    users: Vec<User>,
    next: Option<String>,
}

pub(crate) async fn list(
    State(store): State<AsyncStore>,
    _: LoggedIn,
    Query(paging): Query<Paging>,
) -> Result<Json<List>> {
    let request = PageRequest::new(paging.limit.unwrap_or(20).min(100)).after(paging.after);
    let page = store.table(USERS).page(.., request).await?;
    Ok(Json(List { users: page.rows.into_iter().map(|(_, user)| user).collect(), next: page.next }))
}
