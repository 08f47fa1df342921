//! The changes of all users, as server-sent events.
//!
//! The id of an event is its commit. So a client resumes with `Last-Event-ID` on any process, without a gap.

use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use axum::response::sse::{Event, KeepAlive, Sse};
use pentad_any::AsyncStore;
use pentad_any::prelude::*;

use crate::error::{Error, Result};
use crate::logins::LoggedIn;
use crate::users::USERS;

/// The client then connects again, which checks its login.
const CONNECTION_MAX: Duration = Duration::from_secs(60);
const MALFORMED: Error = Error::Refused(StatusCode::BAD_REQUEST, "Last-Event-ID is not the id of an event");

pub(crate) async fn changes(
    State(store): State<AsyncStore>,
    _: LoggedIn,
    headers: HeaderMap,
) -> Result<impl IntoResponse> {
    let next = headers.get("last-event-id").map(|id| id.to_str().ok()?.parse::<u64>().ok()?.checked_add(1));
    let from = next.map(|next| next.ok_or(MALFORMED)).transpose()?;
    let watch = store.table(USERS).watch(from).await?;
    let position = Ok(Event::default().id((watch.resume_at() - 1).to_string()));
    let events = watch.take_until(tokio::time::sleep(CONNECTION_MAX)).map(|event| {
        let event = event?;
        let users = Vec::from_iter(event.changes.into_iter().filter_map(|change| change.value));
        anyhow::Ok(Event::default().id(event.sequence.to_string()).json_data(users)?)
    });
    Ok(Sse::new(futures_util::stream::iter([position]).chain(events)).keep_alive(KeepAlive::default()))
}
