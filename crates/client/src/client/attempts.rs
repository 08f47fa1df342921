//! The attempts of one call, and the outcome that follows from them.
//!
//! Invariant: if a write may have arrived and then runs into its deadline or a refusal, the failure says that
//! its outcome is unknown, unless the refusal holds for every attempt. If no attempt left this process, the
//! failure says that nothing was done.

use std::time::Duration;

use pentad_protocol::wire::complete::{Failure, FailureKind, reply};
use pentad_traits::ErrorCode;

use super::backoff::Backoff;
use super::link::Unanswered;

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
    pub(super) backoff: Backoff,
}

impl Attempts {
    /// The state of a call before its first attempt.
    pub(super) fn new(is_write: bool) -> Self {
        Self { is_write, ..Self::default() }
    }

    /// The timeout of the next attempt. It equals `first`, and doubles with the second timeout and each further one,
    /// because the repetitions themselves can keep a leader too busy to answer.
    pub(super) fn timeout(&self, first: Duration) -> Duration {
        first.saturating_mul(2_u32.saturating_pow(self.timeouts.saturating_sub(1)))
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
            Ok(reply::Kind::Failure(failure)) => {
                self.maybe_applied |= failure.outcome_unknown;
                if !failure.outcome_unknown && !is_retryable(&failure) {
                    return Some(Err(self.settle(failure)));
                }
                failure
            }
            Ok(reply) => return Some(Ok(reply)),
            Err(Unanswered::NotSent(failure)) => {
                if !is_retryable(&failure) {
                    return Some(Err(self.settle(failure)));
                }
                failure
            }
            Err(Unanswered::NotOurs(failure)) => failure,
            Err(Unanswered::MaybeSent(failure)) => {
                self.timeouts += u32::from(failure.kind() == FailureKind::TimedOut);
                self.maybe_applied = true;
                failure
            }
            Err(Unanswered::NotUnderstood(failure)) => {
                self.maybe_applied = true;
                return Some(Err(self.settle(failure)));
            }
        };
        self.last = Some(failure);
        None
    }

    /// Finishes a call with a refusal that another attempt would not change. The refusal concerns this
    /// attempt only; an earlier one may have been applied. There is one exception: refusals of the write
    /// itself follow from its contents and from the state that its log entry found. A repeated entry with the
    /// number of an applied one returns the first result, so these refusals hold for every attempt. All other
    /// refusals depend on the node or the moment.
    fn settle(&self, mut failure: Failure) -> Failure {
        let holds_for_every_attempt = matches!(
            failure.kind(),
            FailureKind::InvalidInput
                | FailureKind::LimitExceeded
                | FailureKind::KeyNotFound
                | FailureKind::WrongType
        );
        failure.outcome_unknown |= self.is_write && self.maybe_applied && !holds_for_every_attempt;
        failure
    }

    /// The failure of a call that has reached its deadline.
    pub(super) fn give_up(self, deadline: Duration) -> Failure {
        let last = self.last.unwrap_or_default();
        let text = format!("no answer within {} ms; the last attempt: {last}", deadline.as_millis());
        if self.is_write && self.maybe_applied {
            return Failure { leader: last.leader, ..Failure::unknown_outcome(text) };
        }
        if self.maybe_applied {
            return Failure { leader: last.leader, ..Failure::new(FailureKind::TimedOut, text) };
        }
        let kind = last.kind();
        let failure = Failure { outcome_unknown: false, ..Failure::new(kind, text) };
        Failure { code: last.code, leader: last.leader, ..failure }.with_retry_after_ms(1_000)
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

    fn failed(kind: FailureKind) -> Result<reply::Kind, Unanswered> {
        Ok(reply::Kind::Failure(Failure::new(kind, "")))
    }

    fn lost() -> Result<reply::Kind, Unanswered> {
        Err(Unanswered::MaybeSent(Failure::new(FailureKind::Unavailable, "")))
    }

    #[test]
    fn f19_a_write_that_may_have_arrived_is_never_reported_as_not_applied() {
        let mut attempts = Attempts::new(true);
        assert!(attempts.judge(lost()).is_none());
        assert!(attempts.judge(failed(FailureKind::NotLeader)).is_none());
        let failure = attempts.give_up(Duration::from_secs(1));
        assert!(failure.outcome_unknown && failure.kind() == FailureKind::TimedOut);
    }

    #[test]
    fn f19_a_write_that_never_left_is_reported_as_not_applied() {
        let mut attempts = Attempts::new(true);
        let not_sent = Unanswered::NotSent(Failure::new(FailureKind::Unavailable, "refused"));
        assert!(attempts.judge(Err(not_sent)).is_none());
        assert!(attempts.judge(failed(FailureKind::NotLeader)).is_none());
        let failure = attempts.give_up(Duration::from_secs(1));
        assert!(!failure.outcome_unknown && failure.kind() == FailureKind::NotLeader);
    }

    #[test]
    fn f19_a_request_that_was_forgotten_after_it_may_have_arrived_is_unknown() {
        for (first, is_unknown) in [(lost(), true), (failed(FailureKind::NotLeader), false)] {
            let mut attempts = Attempts::new(true);
            assert!(attempts.judge(first).is_none());
            let answer = attempts.judge(failed(FailureKind::RequestForgotten)).expect("it is final");
            assert_eq!(answer.unwrap_err().outcome_unknown, is_unknown);
        }
    }

    /// Regression: a repeated write that met a full disk or a failed node was reported as refused, although
    /// the first attempt might have been applied.
    #[test]
    fn f19_after_a_write_that_may_have_arrived_only_a_refusal_of_the_write_itself_is_believed() {
        let all = (0..).map_while(|number| FailureKind::try_from(number).ok());
        let mut finals = 0;
        for kind in all {
            let mut attempts = Attempts::new(true);
            assert!(attempts.judge(lost()).is_none());
            let Some(answer) = attempts.judge(failed(kind)) else { continue };
            let believed = [
                FailureKind::InvalidInput,
                FailureKind::LimitExceeded,
                FailureKind::KeyNotFound,
                FailureKind::WrongType,
            ];
            assert_eq!(answer.unwrap_err().outcome_unknown, !believed.contains(&kind), "{kind:?}");
            finals += 1;
        }
        assert!(finals > 8, "most refusals are final");
    }

    /// A newer node may have applied the write although its reply is unknown here.
    #[test]
    fn f19_a_write_whose_answer_is_not_understood_is_of_unknown_outcome() {
        for is_write in [true, false] {
            let answer = Err(Unanswered::NotUnderstood(Failure::malformed("")));
            let failure = Attempts::new(is_write).judge(answer).expect("it is final").unwrap_err();
            assert_eq!(failure.outcome_unknown, is_write);
        }
    }

    /// Regression: writes failed for good at a node that was waiting to be added, although the next node
    /// would have accepted them.
    #[test]
    fn f19_a_node_of_no_cluster_is_passed_over_and_nothing_is_in_doubt() {
        let mut attempts = Attempts::new(true);
        let elsewhere = Failure::new(FailureKind::Mismatch, "it belongs to another cluster");
        assert!(attempts.judge(Err(Unanswered::NotOurs(elsewhere))).is_none());
        let failure = attempts.give_up(Duration::from_secs(1));
        assert!(!failure.outcome_unknown && failure.kind() == FailureKind::Mismatch);
    }

    /// A long batch went to a starved leader every three seconds, and never got its answer.
    #[test]
    fn f35_only_timeouts_make_the_next_attempts_longer() {
        let mut attempts = Attempts::new(true);
        for seconds in [3, 3, 6, 12, 24] {
            assert!(attempts.judge(lost()).is_none());
            assert_eq!(attempts.timeout(Duration::from_secs(3)).as_secs(), seconds);
            let silent = Unanswered::MaybeSent(Failure::new(FailureKind::TimedOut, ""));
            assert!(attempts.judge(Err(silent)).is_none());
        }
    }

    #[test]
    fn a_read_that_is_not_answered_is_timed_out() {
        let mut attempts = Attempts::new(false);
        assert!(attempts.judge(lost()).is_none());
        let failure = attempts.give_up(Duration::from_secs(1));
        assert!(!failure.outcome_unknown && failure.kind() == FailureKind::TimedOut);
    }
}
