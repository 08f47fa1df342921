//! Logins: random tokens that expire in the store, without a task that cleans up.

use std::time::Duration;

use axum::Json;
use axum::extract::{FromRequestParts, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use pentad_any::{AsyncStore, TableDefinition};
use ring::digest::SHA256;
use serde::Deserialize;

use crate::error::{Error, Result};
use crate::users::BY_EMAIL;

/// The id of the user, by the digest of the token. So a backup reveals no token.
const LOGINS: TableDefinition<Digest, u64> = TableDefinition::new("logins");
const SECONDS_MAX: u64 = 3_600;
const UNKNOWN: Error =
    Error::Refused(StatusCode::UNAUTHORIZED, "the secret is wrong, or the login has expired");

pub(crate) type Digest = [u8; 32];

/// A fast hash suffices for long random secrets. Passwords would need a slow one, such as Argon2.
pub(crate) fn digest(secret: &str) -> Digest {
    ring::digest::digest(&SHA256, secret.as_bytes()).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

#[derive(Deserialize)]
pub(crate) struct Login {
    email: String,
    secret: String,
    seconds: Option<u64>,
}

/// Returns a token.
pub(crate) async fn log_in(State(store): State<AsyncStore>, Json(form): Json<Login>) -> Result<Json<String>> {
    let found = store.table(BY_EMAIL).get(&form.email.to_lowercase()).await?;
    let (id, _) = found.filter(|(_, secret)| *secret == digest(&form.secret)).ok_or(UNKNOWN)?;
    let mut random = [0; 16];
    getrandom::fill(&mut random).expect("the system has random numbers");
    let token = format!("{:032x}", u128::from_le_bytes(random));
    let time_to_live = Duration::from_secs(form.seconds.unwrap_or(SECONDS_MAX).clamp(1, SECONDS_MAX));
    store.table(LOGINS).put_expiring(digest(&token), id, time_to_live).await?;
    Ok(Json(token))
}

/// The id of the user whose token is in the header `Authorization`.
pub(crate) struct LoggedIn(pub(crate) u64);

impl FromRequestParts<AsyncStore> for LoggedIn {
    type Rejection = Error;

    async fn from_request_parts(request: &mut Parts, store: &AsyncStore) -> Result<Self> {
        let header = request.headers.get("authorization").and_then(|value| value.to_str().ok());
        let token = header.and_then(|header| header.strip_prefix("Bearer ")).ok_or(UNKNOWN)?;
        store.table(LOGINS).get(digest(token)).await?.map(Self).ok_or(UNKNOWN)
    }
}
