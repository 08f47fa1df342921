//! Watches and listings by age of a bucket, as messages of the wire protocol.

use std::future::ready;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_client::wire::complete::{self as wire, watch_request::Filter, watch_response::Event as Message};
use pentad_keyspace::{
    Aged, At, Change, Consistency, Error, ErrorKind, Event, Items, Result, Values, WatchFilter, WatchRequest,
};

use super::server::BucketServer;
use crate::reads::watch::{PROGRESS_EVERY, in_parts};
use crate::reads::{bytes_of, check_answer, consistency_of};

pub(crate) async fn watch(
    server: &BucketServer,
    name: &str,
    request: wire::WatchRequest,
) -> Result<Items<wire::WatchResponse>> {
    let wire::WatchRequest { filter, from, previous, until_now, whole_log } = request;
    let filter = match filter {
        None => WatchFilter::All,
        Some(Filter::Key(key)) => WatchFilter::Key(key),
        Some(Filter::Prefix(prefix)) => WatchFilter::Prefix(prefix),
    };
    let keyspace = server.keyspace(name, Consistency::Linearizable).await?;
    let log = keyspace.status(Consistency::Eventual).await?;
    let (first, end) = (from.unwrap_or(log.sequence + 1).max(1), log.sequence + 1);
    let oldest = log.oldest_commit.unwrap_or(end);
    if !(oldest..=end).contains(&first) {
        return Err(Error::new(
            ErrorKind::NotRetained,
            format!("a watch can begin at the commits {oldest} to {end}, and not at {first}"),
        ));
    }
    let events = if until_now && !previous {
        let mut next = first;
        let commits =
            keyspace.commits(first).await?.try_take_while(move |commit| ready(Ok(commit.sequence < end)));
        let events = commits.map_ok(move |mut commit| {
            let lost = (std::mem::replace(&mut next, commit.sequence + 1) < commit.sequence)
                .then_some(Event::Lost(commit.sequence));
            commit.changes.retain(|change| filter.matches(&change.key));
            stream::iter(
                lost.into_iter()
                    .chain((whole_log || !commit.changes.is_empty()).then_some(Event::Commit(commit)))
                    .map(Ok),
            )
        });
        events.try_flatten().chain(stream::iter([Ok(Event::Progress(end))])).boxed()
    } else {
        let watch =
            keyspace.watch(WatchRequest { filter, from: Some(first), previous, skip_lost: true }).await?;
        let events = stream::unfold(watch, |mut watch| async {
            let event = tokio::time::timeout(PROGRESS_EVERY, watch.next()).await;
            Some((event.unwrap_or_else(|_| Some(Ok(Event::Progress(watch.resume_at()))))?, watch))
        });
        events.boxed()
    };
    let messages = events.map_ok(|event| stream::iter(messages_of(event)).map(Ok)).try_flatten();
    Ok(stream::iter([Ok(Message::WatchingFrom(first))])
        .chain(messages)
        .map_ok(|event| wire::WatchResponse { event: Some(event) })
        .boxed())
}

fn messages_of(event: Event) -> Vec<Message> {
    let change = |Change { key, value, deadline, previous }| wire::Change {
        key,
        value,
        deadline_ns: deadline,
        previous,
    };
    match event {
        Event::Commit(commit) => {
            in_parts(commit.sequence, commit.time, commit.changes.into_iter().map(change))
        }
        Event::Expired { key, deadline, sequence } => {
            vec![Message::Expired(wire::WatchedExpiry { key, sequence, deadline_ns: deadline })]
        }
        Event::Lost(oldest) => vec![Message::ResumeAt(oldest)],
        Event::Progress(next) => vec![Message::ToldBefore(next)],
    }
}

pub(crate) async fn newest_first(
    server: &BucketServer,
    request: wire::NewestFirstRequest,
) -> Result<Items<wire::NewestFirstResponse>> {
    let keyspace = server.keyspace(&request.namespace, consistency_of(request.consistency())).await?;
    let view = keyspace.view(At::Now(Consistency::Eventual)).await?;
    let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
    let entries = view.newest_first(if request.keys_only { Values::None } else { Values::All }, limit);
    let messages = entries.map(move |entry| {
        let Aged { key, hash, value, sequence } = entry?;
        let row = wire::NewestRow { key, key_hash: hash, value: value.unwrap_or_default(), sequence };
        check_answer("a row", bytes_of(&row))?;
        Ok(wire::NewestFirstResponse { rows: vec![row], applied_sequence: view.sequence() })
    });
    Ok(messages.boxed())
}
