//! Reads some commits of the batch log, also with a token that covers only a prefix.

use std::ops::RangeInclusive;
use std::task::Poll;

use futures_util::StreamExt as _;
use pentad_keyspace::files::LargeCommits;
use pentad_keyspace::{
    Blocking, Bytes, Change, Error, ErrorKind, Event, KeyRange, WatchFilter, WatchRequest, wait,
};

use crate::error::Result;
use crate::place::Place;
use crate::terminal::interrupt;

/// A range delete can have any number of changes, so a directory's commit is visited in parts of about this many.
const PART_CHANGES: usize = 1 << 20;

/// Visits the changes of existing commits. A large commit may come in several parts.
pub(super) fn each_commit(
    place: &Place,
    prefix: Option<&Bytes>,
    commits: RangeInclusive<u64>,
    visit: &mut dyn FnMut(Vec<Change>) -> Result<()>,
) -> Result<()> {
    let (first, last) = commits.into_inner();
    if first > last {
        return Ok(());
    }
    // The watch of a server reports only every few seconds that it has no more commits.
    if place.store.is_none() && prefix.is_none() {
        for (wanted, commit) in (first..=last).zip(Blocking(wait(place.commits(first))?)) {
            interrupt::check()?;
            let commit = commit?;
            if commit.sequence != wanted {
                break;
            }
            visit(commit.changes)?;
            if wanted == last {
                return Ok(());
            }
        }
        return Err(
            Error::new(ErrorKind::NotRetained, format!("commit {first} is no longer retained")).into()
        );
    }
    let filter = prefix.cloned().map_or(WatchFilter::All, WatchFilter::Prefix);
    // The commits before that have no changes in this namespace.
    let first = place.first_watchable(&filter, first)?;
    let request = WatchRequest { filter, from: Some(first), ..WatchRequest::default() };
    let mut watch = match place.files() {
        Some(files) => files.served_watch(request, KeyRange::ALL, LargeCommits::InParts)?,
        None => wait(place.watch(request))?,
    };
    let mut changes = Vec::new();
    while watch.resume_at() <= last {
        interrupt::check()?;
        let event = wait(std::future::poll_fn(|context| match watch.poll_next_unpin(context) {
            Poll::Pending if watch.resume_at() > last => Poll::Ready(None),
            polled => polled,
        }));
        match event.transpose()? {
            Some(Event::Commit(commit)) if commit.sequence <= last => {
                changes.extend(commit.changes);
                let is_last_part = watch.resume_at() > commit.sequence;
                if is_last_part || changes.len() >= PART_CHANGES {
                    visit(std::mem::take(&mut changes))?;
                }
            }
            Some(Event::Commit(_)) | None => break,
            Some(Event::Expired { .. } | Event::Lost(_) | Event::Progress(_)) => {}
        }
    }
    Ok(())
}
