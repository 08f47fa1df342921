//! `Attempts`: what the attempts of one call have shown so far, and the outcome that follows from them.
//!
//! The retry loop sends a call to one node after another. It passes the result of each attempt to
//! `Attempts::judge`, which ends the call or asks for another attempt. At the deadline of the call, the loop
//! calls `Attempts::give_up`.
//!
//! The hard case is a write whose answer was lost. The node may have applied it, so a later refusal or
//! timeout does not prove that the write has failed. Such a failure gets the flag `outcome_unknown`.
//!
//! Invariant: if a write may have arrived and then runs into its deadline or a refusal, the failure says that
//! its outcome is unknown, unless the refusal holds for every attempt. If no attempt left this process, the
//! failure says that nothing was done.

use std::time::Duration;

use pentad_protocol::wire::{Failure, FailureKind, call, reply};
use pentad_traits::ErrorCode;

use super::backoff::Backoff;
use super::link::Unanswered;

/// The pause that a failure suggests to the caller, if no attempt has had an effect before the deadline.
const RETRY_AFTER_MS: u64 = 1_000;

/// The attempts of one call.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    is_write: bool,
    /// Whether an attempt may have arrived, with an unknown result.
    maybe_applied: bool,
    /// The attempts that were sent and got no answer in time.
    timeouts: u32,
    /// The failure of the most recent attempt.
    pub(super) last: Option<Failure>,
    /// The growing pause between attempts.
    pub(super) backoff: Backoff,
}

impl Attempts {
    /// The state of a call before its first attempt.
    pub(super) fn new(call: &call::Kind) -> Self {
        Self { is_write: call.is_write(), ..Self::default() }
    }

    /// The timeout of the next attempt. It begins as `first`, and doubles with the second timeout and with
    /// each further one: 3, 3, 6, 12 seconds. The repetitions themselves can keep a leader too busy to
    /// answer.
    pub(super) fn timeout(&self, first: Duration) -> Duration {
        let doublings = self.timeouts.saturating_sub(1);
        first.saturating_mul(2_u32.saturating_pow(doublings))
    }

    /// Whether the last attempt failed because of an overload.
    pub(super) fn was_overloaded(&self) -> bool {
        self.last.as_ref().is_some_and(|last| last.kind() == FailureKind::Overloaded)
    }

    /// Judges an attempt. Returns the result of the call, or `None` if another attempt is needed.
    pub(super) fn judge(
        &mut self,
        answered: Result<reply::Kind, Unanswered>,
    ) -> Option<Result<reply::Kind, Failure>> {
        let failure = match answered {
            // The node has answered with a failure. If it does not know the outcome, a repetition can find
            // out.
            Ok(reply::Kind::Failure(failure)) => {
                self.maybe_applied |= failure.outcome_unknown;
                if !failure.outcome_unknown && !is_retryable(&failure) {
                    return Some(Err(self.final_failure(failure)));
                }
                failure
            }
            Ok(reply) => return Some(Ok(reply)),
            Err(Unanswered::NotSent(failure)) => {
                if !is_retryable(&failure) {
                    return Some(Err(self.final_failure(failure)));
                }
                failure
            }
            // The node is not in this cluster, and has ignored the call. Another node may serve it.
            Err(Unanswered::NotOurs(failure)) => failure,
            Err(Unanswered::MaybeSent(failure)) => {
                self.timeouts += u32::from(failure.kind() == FailureKind::TimedOut);
                self.maybe_applied = true;
                failure
            }
            // The node has replied, so it may have applied the call. A repetition would get the same reply.
            Err(Unanswered::NotUnderstood(failure)) => {
                self.maybe_applied = true;
                return Some(Err(self.final_failure(failure)));
            }
        };
        self.last = Some(failure);
        None
    }

    /// Turns a refusal that another attempt would not change into the failure of the whole call.
    ///
    /// Most refusals depend on the node or the moment. They concern only this attempt, so the outcome of a
    /// write is unknown if an earlier attempt may have been applied.
    ///
    /// Four kinds refuse the write itself, because of its contents or of the state that its log entry found.
    /// These hold for every attempt. The client numbers its writes, and a repeated write gets the result of
    /// the first attempt that was applied. So an earlier success would have been reported as a success.
    pub(super) fn final_failure(&self, mut failure: Failure) -> Failure {
        let holds_for_every_attempt = matches!(
            failure.kind(),
            FailureKind::InvalidInput
                | FailureKind::LimitExceeded
                | FailureKind::KeyNotFound
                | FailureKind::WrongType
        );
        let may_have_written = self.is_write && self.maybe_applied;
        if may_have_written && !holds_for_every_attempt {
            failure.outcome_unknown = true;
        }
        failure
    }

    /// The failure of a call that has reached its deadline.
    pub(super) fn give_up(self, deadline: Duration) -> Failure {
        let last = self.last.unwrap_or_default();
        let text = format!("no answer within {} ms; the last attempt: {last}", deadline.as_millis());
        if self.is_write && self.maybe_applied {
            return Failure { leader: last.leader, ..Failure::unknown_outcome(text) };
        }
        // A read changes nothing, so a lost answer is an ordinary timeout.
        if self.maybe_applied {
            return Failure { leader: last.leader, ..Failure::new(FailureKind::TimedOut, text) };
        }
        // No attempt has had an effect, so the call fails like its last attempt, and can be repeated.
        let kind = last.kind();
        let failure = Failure {
            code: last.code,
            leader: last.leader,
            outcome_unknown: false,
            ..Failure::new(kind, text)
        };
        failure.with_retry_after_ms(RETRY_AFTER_MS)
    }
}

/// Whether another attempt, later or at another node, may succeed.
pub(super) fn is_retryable(failure: &Failure) -> bool {
    let is_retryable_code = [ErrorCode::RetryRequired, ErrorCode::LeaderChanged, ErrorCode::TermOutdated]
        .iter()
        .any(|code| failure.code == i32::from(*code));
    is_retryable_code
        || matches!(
            failure.kind(),
            FailureKind::NotLeader
                | FailureKind::Unavailable
                | FailureKind::LeaseNotHeld
                | FailureKind::TimedOut
                | FailureKind::Overloaded
                | FailureKind::Stopped
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write() -> call::Kind {
        call::Kind::Write(Default::default())
    }

    fn read() -> call::Kind {
        call::Kind::Get(Default::default())
    }

    /// An attempt that a node has refused.
    fn failed(kind: FailureKind) -> Result<reply::Kind, Unanswered> {
        Ok(reply::Kind::Failure(Failure::new(kind, "")))
    }

    /// An attempt that was sent, and whose connection broke before the answer.
    fn lost() -> Result<reply::Kind, Unanswered> {
        Err(Unanswered::MaybeSent(Failure::new(FailureKind::Unavailable, "")))
    }

    #[test]
    fn f19_a_write_that_may_have_arrived_is_never_reported_as_not_applied() {
        let mut attempts = Attempts::new(&write());
        assert!(attempts.judge(lost()).is_none());
        assert!(attempts.judge(failed(FailureKind::NotLeader)).is_none());
        let failure = attempts.give_up(Duration::from_secs(1));
        assert!(failure.outcome_unknown && failure.kind() == FailureKind::TimedOut);
    }

    #[test]
    fn f19_a_write_that_never_left_is_reported_as_not_applied() {
        let mut attempts = Attempts::new(&write());
        let not_sent = Unanswered::NotSent(Failure::new(FailureKind::Unavailable, "refused"));
        assert!(attempts.judge(Err(not_sent)).is_none());
        assert!(attempts.judge(failed(FailureKind::NotLeader)).is_none());
        let failure = attempts.give_up(Duration::from_secs(1));
        assert!(!failure.outcome_unknown && failure.kind() == FailureKind::NotLeader);
    }

    #[test]
    fn f19_a_request_that_was_forgotten_after_it_may_have_arrived_is_unknown() {
        for (first, is_unknown) in [(lost(), true), (failed(FailureKind::NotLeader), false)] {
            let mut attempts = Attempts::new(&write());
            assert!(attempts.judge(first).is_none());
            let answer = attempts.judge(failed(FailureKind::RequestForgotten)).expect("it is final");
            assert_eq!(answer.unwrap_err().outcome_unknown, is_unknown);
        }
    }

    /// Regression: a repeated write that met a full disk or a failed node was reported as refused, although
    /// the first attempt might have been applied.
    #[test]
    fn f19_after_a_write_that_may_have_arrived_only_a_refusal_of_the_write_itself_is_believed() {
        let all_kinds = (0..).map_while(|number| FailureKind::try_from(number).ok());
        let mut final_kinds = 0;
        for kind in all_kinds {
            let mut attempts = Attempts::new(&write());
            assert!(attempts.judge(lost()).is_none());
            // A retryable kind does not end the call, so it has no outcome to check.
            let Some(answer) = attempts.judge(failed(kind)) else { continue };
            let believed = [
                FailureKind::InvalidInput,
                FailureKind::LimitExceeded,
                FailureKind::KeyNotFound,
                FailureKind::WrongType,
            ];
            assert_eq!(answer.unwrap_err().outcome_unknown, !believed.contains(&kind), "{kind:?}");
            final_kinds += 1;
        }
        assert!(final_kinds > 8, "most refusals are final");
    }

    /// A newer node may have applied the write although its reply is unknown here.
    #[test]
    fn f19_a_write_whose_answer_is_not_understood_is_of_unknown_outcome() {
        for (call, is_write) in [(write(), true), (read(), false)] {
            let answer = Err(Unanswered::NotUnderstood(Failure::malformed("")));
            let failure = Attempts::new(&call).judge(answer).expect("it is final").unwrap_err();
            assert_eq!(failure.outcome_unknown, is_write);
        }
    }

    /// Regression: writes failed for good at a node that was waiting to be added, although the next node
    /// would have accepted them.
    #[test]
    fn f19_a_node_of_no_cluster_is_passed_over_and_nothing_is_in_doubt() {
        let mut attempts = Attempts::new(&write());
        let elsewhere = Failure::new(FailureKind::Mismatch, "it belongs to another cluster");
        assert!(attempts.judge(Err(Unanswered::NotOurs(elsewhere))).is_none());
        let failure = attempts.give_up(Duration::from_secs(1));
        assert!(!failure.outcome_unknown && failure.kind() == FailureKind::Mismatch);
    }

    /// Regression: a long batch went to a starved leader every three seconds, and never got its answer.
    #[test]
    fn f35_only_timeouts_make_the_next_attempts_longer() {
        let mut attempts = Attempts::new(&write());
        // Each round has one lost connection, which does not count, and then one timeout.
        for seconds in [3, 3, 6, 12, 24] {
            assert!(attempts.judge(lost()).is_none());
            assert_eq!(attempts.timeout(Duration::from_secs(3)).as_secs(), seconds);
            let silent = Unanswered::MaybeSent(Failure::new(FailureKind::TimedOut, ""));
            assert!(attempts.judge(Err(silent)).is_none());
        }
    }

    #[test]
    fn a_read_that_is_not_answered_is_timed_out() {
        let mut attempts = Attempts::new(&read());
        assert!(attempts.judge(lost()).is_none());
        let failure = attempts.give_up(Duration::from_secs(1));
        assert!(!failure.outcome_unknown && failure.kind() == FailureKind::TimedOut);
    }
}
