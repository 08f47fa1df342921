//! Gets the claim for an opening writer, or finds that another writer runs.
//!
//! Invariant: the wait ends, because each round brings a newer claim, or comes closer to a time limit.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::list::{Claim, Claims, random_id};
use super::{Hold, SERVER_WAIT, SILENCE};
use crate::error::{Error, ErrorKind, Result};
use crate::location::Location;
use crate::options::ObjectOptions;
use crate::warning::warning;

/// How often a waiting open reads the claims.
const POLL: Duration = Duration::from_millis(200);
/// The pause between an answer and the next question of an open that goes on waiting.
const QUESTION_PAUSE: Duration = Duration::from_secs(5);
/// An open explains its wait when a question has been unanswered for this time.
const NOTICE_AFTER: Duration = Duration::from_secs(5);

/// How an open treats the claim of another writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfHeld {
    /// It asks whether that writer runs.
    Ask,
    /// It takes the store at once.
    TakeOver,
}

/// A server that opens the store, because the holder of the claim `after` answers no heartbeat.
#[derive(Clone, Debug)]
pub(crate) struct Standby {
    pub(crate) after: u64,
    pub(crate) id: u32,
    pub(crate) address: String,
}

/// Returns when this program holds the claim, and may open SlateDB.
pub(crate) async fn take(location: &Location, options: &ObjectOptions) -> Result<Hold> {
    let mut mine = Claim { holder: random_id()?, ..Claim::default() };
    let mut claims = Claims::new(location);
    claims.refresh().await?;
    let mut wait = Wait::new(claims.number, options);
    if let Some(standby) = &options.standby {
        mine.server_id = standby.id;
        mine.address.clone_from(&standby.address);
        wait.known_number = standby.after;
    }
    let mut lease_left = Duration::ZERO;
    while claims.newest.holder != mine.holder {
        match wait.next_step(&claims)? {
            Step::Claim { then_wait } => {
                lease_left = then_wait;
                claims.add(mine.clone()).await?;
            }
            Step::Ask => claims.add(Claim { is_question: true, ..claims.newest.clone() }).await?,
            Step::Poll => {
                sleep(POLL).await;
                claims.refresh().await?;
            }
        }
    }
    let hold = Hold::start(claims, mine);
    if !lease_left.is_zero() {
        sleep(lease_left).await;
    }
    Ok(hold)
}

enum Step {
    /// Add the own claim. The lease of the previous holder may last for `then_wait` more.
    Claim {
        then_wait: Duration,
    },
    Ask,
    Poll,
}

/// The observations of an open that does not have the claim yet.
struct Wait<'o> {
    options: &'o ObjectOptions,
    begun: Instant,
    /// A held claim above this number shows that its holder has run during the wait.
    known_number: u64,
    /// When this open last saw such a claim.
    answered: Option<Instant>,
    /// When this open first saw the pending question, which may be that of another program.
    asked: Option<Instant>,
    has_explained: bool,
}

impl<'o> Wait<'o> {
    fn new(known_number: u64, options: &'o ObjectOptions) -> Self {
        let begun = Instant::now();
        Self { options, begun, known_number, answered: None, asked: None, has_explained: false }
    }

    fn next_step(&mut self, claims: &Claims) -> Result<Step> {
        let newest = &claims.newest;
        if newest.is_vacancy() || self.options.if_held == IfHeld::TakeOver {
            return Ok(Step::Claim { then_wait: Duration::ZERO });
        }
        let held_number = claims.number - u64::from(newest.is_question);
        if held_number > self.known_number {
            self.known_number = held_number;
            self.answered = Some(Instant::now());
            self.asked = None;
        }
        if self.answered.is_some() && self.begun.elapsed() >= self.options.lock_timeout {
            return Err(locked(claims));
        }
        if self.options.standby.is_some() && newest.is_of_server() {
            // The heartbeats have asked already.
            return Ok(Step::Claim { then_wait: SERVER_WAIT });
        }
        if !newest.is_question {
            let is_too_soon = self.answered.is_some_and(|answered| answered.elapsed() < QUESTION_PAUSE);
            return Ok(if is_too_soon { Step::Poll } else { Step::Ask });
        }
        let silence = self.asked.get_or_insert_with(Instant::now).elapsed();
        if silence >= NOTICE_AFTER && !self.has_explained {
            self.has_explained = true;
            let name = claims.store_name();
            warning!("the last writer has not closed {name}; the open waits {SILENCE:?} for its answer");
        }
        Ok(if silence >= SILENCE { Step::Claim { then_wait: Duration::ZERO } } else { Step::Poll })
    }
}

fn locked(claims: &Claims) -> Error {
    let name = claims.store_name();
    let text = if claims.newest.is_of_server() {
        format!("the server at {} writes {name}; write through that server", claims.newest.address)
    } else {
        format!(
            "another program or handle writes {name}; close that one, open the store read-only, or shut that \
             writer out with the option to take over"
        )
    };
    Error::new(ErrorKind::Locked, text)
}
