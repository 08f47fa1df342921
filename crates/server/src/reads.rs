//! Answers the reads of the wire protocol from any keyspace.
//!
//! Invariant: a response reflects one commit and names it, and it fits into a message. The caller has checked the
//! rights, and the keyspace satisfies the consistency of the request.
//!
//! | file | contents |
//! | --- | --- |
//! | `answer` | reads by key, the batch log and the extent |
//! | `pages`, `page_token`, `bounds` | ranges, page by page |
//! | `newest_first` | entries by age |
//! | `watch`, `catch_up` | streams of changes, and those that are far behind |
//! | `threads` | the threads for long reads |
//! | `sizes` | the length of a response |

mod answer;
mod bounds;
mod catch_up;
mod newest_first;
mod page_token;
mod pages;
mod sizes;
#[cfg(test)]
mod tests;
mod threads;
mod watch;

pub(crate) use answer::{LANES, answer, consistency_of, status};
pub use bounds::range_of;
pub(crate) use catch_up::CatchUpWatch;
pub(crate) use newest_first::newest_first;
pub(crate) use pages::{PageTimer, retained, sampled_estimate};
pub use sizes::ANSWER_BYTES_MAX;
pub(crate) use sizes::check_answer;
pub(crate) use threads::ReadThreads;
pub(crate) use watch::watch;
