//! Answers reads from a store.
//!
//! Invariant: a response reflects one commit and names it, and it fits into a message. The caller has to make
//! sure that the store satisfies the consistency of the request.
//!
//! | file | contents |
//! | --- | --- |
//! | `answer` | passes each read to its function |
//! | `points` | reads by key |
//! | `pages`, `page_token`, `bounds` | ranges, page by page |
//! | `newest_first` | entries by age |
//! | `watch` | streams of changes |
//! | `log` | the batch log, and the key count and the sequences of the store |
//! | `namespaces` | lists and finds namespaces |
//! | `view` | chooses the snapshot of a request, and checks the length of the response |

mod answer;
mod bounds;
mod log;
mod namespaces;
mod newest_first;
pub(crate) mod page_token;
mod pages;
mod points;
mod view;
pub(crate) mod watch;

pub(crate) use answer::answer;
pub(crate) use bounds::{engine_bounds, range_of};
pub(crate) use namespaces::{keyspace, no_namespace};
pub(crate) use newest_first::NewestFirst;
pub(crate) use view::{ANSWER_BYTES_MAX, bytes_of, check_answer, consistency_of};
pub(crate) use watch::Watching;
