//! Tests of the queue's rules, on a clock that each test moves.
//!
//! Each turn or write has a ticket. `Ticket::is_ready` polls the ticket, so it also starts an entry that the queue
//! has *offered* its keys. Dropping a ticket leaves the queue. A write that begins before the first turn is
//! unlisted, so the queue does not know its keys.

use std::cell::Cell;

use super::rules::exclusive::{LONG_TIME_MIN, PAUSE_TIME, SLOW_TIME_MIN, TICK_TIME_MAX};
use super::rules::{OFFER_TIME_MIN, TURNS_MAX, WRITE_TIME_MAX};
use super::*;
use crate::turns::key_set::tests::keys;
use crate::turns::span::Cut;

/// The length of an ordinary turn. It is longer than `WRITE_TIME_MAX`, but too short to wait for overdue
/// writes.
const LENGTH: Duration = Duration::from_secs(6);
/// The values of the argument `has_fence`.
const FENCED: bool = true;
const UNFENCED: bool = false;

thread_local! {
    static NOW: Cell<Instant> = Cell::new(Instant::now());
    static COMPARISONS: Cell<usize> = const { Cell::new(0) };
}

/// The index calls this each time it compares two sets of keys.
pub(super) fn count_comparison() {
    COMPARISONS.set(COMPARISONS.get() + 1);
}

/// A queue on the clock `NOW`. It starts no timer, so only `advance_clock` applies its time limits.
fn queue() -> Queue {
    Queue::with_clock(|| NOW.get(), |_| true, None)
}

/// Moves the clock by `time`, and ticks once. Returns whether the queue is still active.
fn advance_clock(queue: &Queue, time: Duration) -> bool {
    NOW.set(NOW.get() + time);
    Timer(Arc::clone(&queue.0)).tick()
}

/// Queues a turn. In this helper and the next three, each of the `letters` is a key.
fn turn(queue: &Queue, letters: &str) -> Ticket {
    queue.turn(&Claim::new(keys("", letters.chars()), LENGTH).into_lock()).unwrap()
}

/// Queues a turn on free keys, and starts it.
fn running_turn(queue: &Queue, letters: &str) -> Ticket {
    let ticket = turn(queue, letters);
    assert!(ticket.is_ready(), "the keys are free");
    ticket
}

/// Queues a write that belongs to no turn.
fn write(queue: &Queue, letters: &str) -> Ticket {
    queue.write(None, UNFENCED, || keys("", letters.chars()))
}

fn fenced_commit(queue: &Queue, turn: &Ticket, letters: &str) -> Ticket {
    queue.write(Some(turn.id()), FENCED, || keys("", letters.chars()))
}

#[test]
fn f32_an_exclusive_turn_outwaits_a_slow_write_and_never_runs_out() {
    let queue = queue();
    let day = Duration::from_secs(86_400);

    // The turn waits for the write, however long that takes.
    let slow = write(&queue, "a");
    let exclusive = queue.turn(&Claim::exclusive([""]).without_time_limit()).unwrap();
    advance_clock(&queue, day);
    assert!(!exclusive.is_ready());
    drop(slow);
    assert!(exclusive.is_ready());

    // Then it holds back a later write, however long it runs.
    let later = write(&queue, "b");
    advance_clock(&queue, day);
    assert!(exclusive.is_intact() && !later.is_ready());
}

#[test]
fn f32_writes_pass_between_two_turns_and_other_keys_never_wait() {
    let queue = queue();
    let unlisted = queue.write(None, UNFENCED, || unreachable!("there is no turn"));
    let first = turn(&queue, "a");
    let second = turn(&queue, "ac");
    assert!(write(&queue, "c").is_ready(), "a waiting turn holds nothing");

    // The tickets become ready one at a time, in this order. The write of "ab" passes the older turn
    // `second`. No turn has "b", so a write of "b" never waits.
    let mut tickets = vec![unlisted, first, write(&queue, "ab"), second];
    while !tickets.is_empty() {
        assert!(tickets[0].is_ready() && !tickets[1..].iter().any(Ticket::is_ready));
        assert!(write(&queue, "b").is_ready());
        tickets.remove(0);
    }

    // Without turns, the queue stays active for `IDLE_TICKS_MAX` ticks. Then writes are unlisted again.
    for _ in 0..IDLE_TICKS_MAX {
        assert!(advance_clock(&queue, Timer::PERIOD));
    }
    assert!(!advance_clock(&queue, Timer::PERIOD));
    queue.write(None, UNFENCED, || unreachable!("the queue is idle"));
}

#[test]
fn f31_f32_stalled_turns_and_writes_hold_others_up_for_a_limited_time() {
    let queue = queue();
    let stalled = running_turn(&queue, "a");
    let _unpolled = turn(&queue, "b");
    let write_of_a = write(&queue, "a");
    let write_of_b = write(&queue, "b");

    // The turn on "b" misses its offer, and lets the write pass.
    advance_clock(&queue, Duration::from_secs(1));
    assert!(write_of_b.is_ready() && !write_of_a.is_ready());

    // The turn on "a" runs out.
    advance_clock(&queue, LENGTH);
    assert!(write_of_a.is_ready() && !fenced_commit(&queue, &stalled, "a").lifts_fence());

    // The write of "a" stalls in flight. The next turn waits for it for a limited time, and is not intact.
    let next = turn(&queue, "a");
    assert!(!next.is_ready());
    advance_clock(&queue, WRITE_TIME_MAX);
    assert!(
        next.is_ready() && !fenced_commit(&queue, &next, "a").lifts_fence(),
        "the write is still in flight"
    );
    // A later turn does not wait for the overdue write at all, and is not intact either.
    assert!(!fenced_commit(&queue, &running_turn(&queue, "a"), "a").lifts_fence());
}

#[test]
fn f31_only_an_intact_turn_lifts_a_fence_and_nothing_overtakes_its_commit() {
    let queue = queue();
    // A write that overtakes a turn breaks it.
    let broken = running_turn(&queue, "ab");
    write(&queue, "b").overtake();
    assert!(!fenced_commit(&queue, &broken, "a").lifts_fence());

    // An intact turn lifts the fence of its first commit only.
    let intact = running_turn(&queue, "ab");
    let commit = fenced_commit(&queue, &intact, "a");
    let late = write(&queue, "b");
    assert!(commit.lifts_fence() && !fenced_commit(&queue, &intact, "a").lifts_fence());

    // While that commit is in flight, the turn survives its ticket, an overtaking write and its own length.
    drop(intact);
    late.overtake();
    advance_clock(&queue, LENGTH);
    assert!(commit.is_ready() && !late.is_ready());
    drop(commit);
    assert!(late.is_ready());
}

#[test]
fn f32_two_turns_that_write_the_keys_of_each_other_do_not_deadlock() {
    let queue = queue();
    let first = running_turn(&queue, "a");
    let second = running_turn(&queue, "b");

    // The first commit has to wait for "b", so it gives up its turn. That frees "a" for the second commit.
    let loser = fenced_commit(&queue, &first, "b");
    let winner = fenced_commit(&queue, &second, "a");
    assert!(!loser.is_ready() && !loser.lifts_fence() && winner.is_ready() && winner.lifts_fence());
}

#[test]
fn f24_a_full_queue_grants_no_turn_and_still_holds_writes_back() {
    let queue = queue();
    let _turns = Vec::from_iter((0..TURNS_MAX).map(|_| turn(&queue, "a")));
    assert!(queue.turn(&Claim::new(keys("", ["other"]), LENGTH)).is_none());
    let write = write(&queue, "a");
    assert!(!write.is_ready());
    queue.close();
    assert!(write.is_ready());
}

/// Three threads increment a counter in transactions, and three with plain writes. Nothing but the fence
/// guards the read and the store of a transaction.
#[test]
fn f32_threads_lose_no_update_under_a_lock() {
    const THREAD_PAIRS: u64 = 3;
    const ROUNDS: u64 = 300;
    let queue = queue();
    let counter = AtomicU64::new(0);
    let increment_under_lock = || loop {
        let turn = turn(&queue, "a");
        turn.wait();
        let read = counter.load(SeqCst);
        thread::yield_now();
        let commit = fenced_commit(&queue, &turn, "a");
        if commit.lifts_fence() {
            return counter.store(read + 1, SeqCst);
        }
    };
    let increment_plainly = |round: u64| {
        let write = write(&queue, "a");
        // Every fourth write overtakes, and may thereby break a turn.
        if round.is_multiple_of(4) {
            write.overtake();
        }
        write.wait();
        counter.fetch_add(1, SeqCst);
    };

    thread::scope(|scope| {
        for _ in 0..THREAD_PAIRS {
            scope.spawn(|| {
                for _ in 0..ROUNDS {
                    increment_under_lock();
                }
            });
            scope.spawn(|| {
                for round in 0..ROUNDS {
                    increment_plainly(round);
                }
            });
        }
    });
    assert_eq!(counter.into_inner(), 2 * THREAD_PAIRS * ROUNDS);
}

/// A paused client can leave a write in flight. Turns on other keys must not wait long for it, because they
/// hold back the writes of their own keys meanwhile.
#[test]
fn f35_a_stalled_write_of_other_keys_delays_only_the_first_turn_and_briefly() {
    let queue = queue();
    let unlisted = write(&queue, "a");
    let first = turn(&queue, "b");
    advance_clock(&queue, UNLISTED_TIME_MAX);
    assert!(first.is_ready() && !first.is_intact(), "the write may have any key");
    drop(first);

    // Later turns start at once. The unlisted write keeps them from being intact, but a listed write of
    // another key does not.
    let _listed = write(&queue, "a");
    assert!(!running_turn(&queue, "b").is_intact());
    drop(unlisted);
    assert!(running_turn(&queue, "b").is_intact());
}

#[test]
fn f35_tickets_that_nobody_polls_let_others_pass_and_keep_their_positions() {
    let queue = queue();
    let unpolled_turn = turn(&queue, "a");
    let unpolled_write = write(&queue, "a");
    let eager = turn(&queue, "a");
    let last = turn(&queue, "a");

    // The first turn misses its offer, and then the write does. So `eager` gets the key.
    advance_clock(&queue, OFFER_TIME_MIN);
    advance_clock(&queue, OFFER_TIME_MIN);
    assert!(eager.is_ready() && !unpolled_write.is_ready() && !unpolled_turn.is_ready() && eager.is_intact());

    // The polls above have put both skipped tickets back in front of `last`. The write goes first.
    drop(eager);
    for ticket in [unpolled_write, unpolled_turn] {
        // The second offer lasts longer.
        advance_clock(&queue, OFFER_TIME_MIN);
        assert!(!last.is_ready() && ticket.is_ready());
    }
    assert!(last.is_ready());
}

/// A step of the queue must not visit all waiters. The test counts the comparisons of key sets.
#[test]
fn f35_the_work_for_a_waiter_does_not_grow_with_the_queue() {
    const WAITERS: usize = 2_000;
    // The keys of each waiter: one shared key; a key of its own; both; a key of its own and a shared range.
    let shapes: [fn(usize) -> KeySet; 4] = [
        |_| keys("", ["hot"]),
        |number| keys("", [number]),
        |number| keys("", [number, WAITERS]),
        |number| {
            let mut set = keys("", [number]);
            set.add("", Cut::span(&("job:".."job;")));
            set
        },
    ];
    for shape in shapes {
        let queue = queue();
        COMPARISONS.set(0);
        let claims = (0..WAITERS).map(|number| Claim::new(shape(number), LENGTH).into_lock());
        let turns = Vec::from_iter(claims.map(|claim| queue.turn(&claim).unwrap()));
        for (number, turn) in turns.into_iter().enumerate() {
            assert!(turn.is_ready());
            let plain = queue.write(None, UNFENCED, || shape(number));
            assert!(queue.write(Some(turn.id()), FENCED, || shape(number)).lifts_fence());
            assert!(plain.is_ready());
        }
        // A constant number for each waiter. Visiting all waiters would take about `WAITERS` squared.
        assert!(COMPARISONS.get() < 12 * WAITERS, "{}", COMPARISONS.get());
    }
}

#[test]
fn f32_ranges_and_single_keys_find_each_other() {
    let mut all = KeySet::default();
    all.add_namespace("");
    // All four sets have the key "7": as part of a range, hashed, among too many keys to hash, and unknown.
    let sets = [all, keys("", [7]), keys("", 0..100), KeySet::unknown()];
    for claimed in &sets {
        for written in &sets {
            let queue = queue();
            let _turn = queue.turn(&Claim::new(claimed.clone(), LENGTH));
            assert!(!queue.write(None, UNFENCED, || written.clone()).is_ready());
        }
    }
}

/// Queues the turn of an exclusive transaction. The lease is the transaction's means to show that it is
/// active.
fn exclusive_turn(queue: &Queue, namespace: &str) -> (Ticket, Arc<crate::turns::Lease>) {
    let claim = Claim::exclusive([namespace]);
    (queue.turn(&claim).unwrap(), Arc::clone(claim.lease().unwrap()))
}

#[test]
fn f39_only_an_idle_holder_loses_its_lock_and_only_to_a_waiter() {
    let queue = queue();
    let idle_limit = Claim::exclusive([""]).length();
    let (holder, lease) = exclusive_turn(&queue, "");
    assert!(holder.is_ready());
    // Moves the clock in steps that the queue does not take for a stall of its process.
    let tick_for = |time: Duration| {
        for _ in 0..time.as_millis() / TICK_TIME_MAX.as_millis() {
            advance_clock(&queue, TICK_TIME_MAX);
        }
    };

    // An idle holder keeps its lock while nobody waits.
    tick_for(2 * idle_limit);

    // A write cannot overtake the lock of an active holder. Its wait causes a warning with the age of the
    // lock, which is twice the limit of 60 s.
    let waiter = write(&queue, "a");
    waiter.overtake();
    lease.touch();
    let warnings = queue.0.change(|state| state.rules.check_holders());
    assert!(warnings[0].contains(lease.holder()) && warnings[0].contains("for 120 s"), "{warnings:?}");

    // A running call counts as activity.
    let call = lease.begin_call();
    tick_for(3 * idle_limit);
    drop(call);

    // The holder is idle for half the limit. Then the queue's process stalls, which hardly counts.
    tick_for(idle_limit / 2);
    advance_clock(&queue, idle_limit);
    assert!(holder.is_intact() && !lease.is_lost() && !waiter.is_ready());

    // After the other half of the limit, the holder loses its lock.
    tick_for(idle_limit / 2);
    assert!(lease.is_lost() && waiter.is_ready());
    assert!(!fenced_commit(&queue, &holder, "a").lifts_fence());
}

#[test]
fn f39_a_long_lock_turns_impatient_writes_away_and_leaves_them_a_pause() {
    let queue = queue();
    let (first, _) = exclusive_turn(&queue, "");
    let (second, _) = exclusive_turn(&queue, "");
    assert!(first.is_ready());
    let impatient = write(&queue, "a");
    impatient.make_impatient();
    assert!(!impatient.is_ready());

    // Once the lock is long, the write leaves the queue without running.
    advance_clock(&queue, LONG_TIME_MIN);
    assert!(impatient.is_ready() && impatient.is_turned_away());

    // In the pause after the lock, a write passes while the next lock still waits.
    drop((impatient, first));
    assert!(!second.is_ready() && write(&queue, "a").is_ready());
    advance_clock(&queue, PAUSE_TIME);
    assert!(second.is_ready() && lock(&queue.0.state).rules.turned_away.is_empty());
}

#[test]
fn f39_staged_writes_neither_break_a_lock_nor_hold_up_another_namespace() {
    let queue = queue();
    let (holder, _) = exclusive_turn(&queue, "one");
    assert!(holder.is_ready());

    // A staged write has unknown keys, so it waits for the lock on "one". A later lock on another namespace
    // waits behind the write, but only until the first lock is slow.
    let staged = queue.write(None, UNFENCED, KeySet::unknown);
    let (other, _) = exclusive_turn(&queue, "other");
    assert!(!other.is_ready(), "short locks in two namespaces must not starve the write");
    advance_clock(&queue, SLOW_TIME_MIN);
    assert!(!staged.is_ready() && other.is_ready());

    // The unknown keys of an exclusive commit are within its own lock, so the commit does not wait for "one".
    assert!(queue.write(Some(other.id()), FENCED, KeySet::unknown).lifts_fence());

    // The unknown keys of an ordinary commit may be in "one", so that commit waits.
    let ordinary = running_turn(&queue, "a");
    assert!(!queue.write(Some(ordinary.id()), FENCED, KeySet::unknown).is_ready());
    assert!(holder.is_intact());
}

/// Without this rule, a holder that asks for the second namespace would wait for ever.
#[test]
fn f39_a_waiter_for_two_namespaces_leaves_the_free_one_to_others() {
    let queue = queue();
    let (holder, _) = exclusive_turn(&queue, "one");
    assert!(holder.is_ready());
    let (next, _) = exclusive_turn(&queue, "one");
    let both = queue.turn(&Claim::exclusive(["one", "other"])).unwrap();
    let (other, _) = exclusive_turn(&queue, "other");
    let (last, _) = exclusive_turn(&queue, "one");

    // Once the lock on "one" is slow, `other` passes `both`.
    advance_clock(&queue, SLOW_TIME_MIN);
    assert!(other.is_ready() && !both.is_ready());

    // `both` has kept its position in front of `last`.
    drop((holder, next, other));
    assert!(!last.is_ready() && both.is_ready());
}

#[test]
fn f39_after_a_long_pause_a_call_waits_for_the_next_renewal() {
    let lease = crate::turns::Lease::new(String::new());
    let context = Context::from_waker(Waker::noop());
    // With a length of zero, every confirmation runs out at once.
    let mut renewals = crate::turns::Renewals::new(&lease, Duration::ZERO);
    renewals.confirm();
    assert!(lease.poll_held(&context).is_pending() && renewals.begin());

    // When the renewals stop, the lock is lost.
    drop(renewals);
    assert_eq!(lease.poll_held(&context), Poll::Ready(false));

    // A transaction that has ended does not need its lock.
    lease.end();
    assert_eq!(lease.poll_held(&context), Poll::Ready(true));
}

/// One call in a generated program. The holder is the turn of the newest exclusive transaction.
#[derive(Clone, Copy)]
enum Step {
    PollHolder,
    Commit,
    DropCommit,
    DropHolder,
    AddRivalWrite,
    ReplaceHolder,
    AskForExclusiveTurns,
}

const STEPS: [Step; 7] = [
    Step::PollHolder,
    Step::Commit,
    Step::DropCommit,
    Step::DropHolder,
    Step::AddRivalWrite,
    Step::ReplaceHolder,
    Step::AskForExclusiveTurns,
];

/// Runs a program on a queue that begins with a thin lock, and returns all answers of the queue. Each digit
/// of `program` in base 7 selects one of `STEPS`.
///
/// A *thin* lock is the fast path for a lone exclusive turn. Inflating the lock puts it under the full rules.
fn answers(mut program: usize, is_always_inflated: bool) -> Vec<bool> {
    let queue = queue();
    // Only an active queue makes thin locks.
    drop(running_turn(&queue, "a"));
    let mut holder = queue.turn(&Claim::exclusive([""]));
    assert!(lock(&queue.0.state).thin.is_some());

    let mut commit = None;
    let mut rivals = Vec::new();
    let mut answers = Vec::new();
    while program > 0 {
        if is_always_inflated {
            lock(&queue.0.state).inflated();
        }
        match (STEPS[program % STEPS.len()], &holder) {
            (Step::PollHolder, Some(turn)) => answers.extend([turn.is_ready(), turn.is_intact()]),
            (Step::Commit, Some(turn)) => {
                let ticket =
                    queue.commit_alone(turn.id(), FENCED).unwrap_or_else(|| fenced_commit(&queue, turn, "a"));
                answers.extend([ticket.is_ready(), ticket.lifts_fence()]);
                commit = Some(ticket);
            }
            (Step::DropCommit, _) => drop(commit.take()),
            (Step::DropHolder, _) => holder = None,
            (Step::AddRivalWrite, _) => rivals.push(write(&queue, "a")),
            (Step::ReplaceHolder, _) => {
                let previous_holder = std::mem::replace(&mut holder, queue.turn(&Claim::exclusive([""])));
                rivals.extend(previous_holder);
            }
            (Step::AskForExclusiveTurns, _) | (Step::PollHolder | Step::Commit, None) => {
                answers.push(queue.has_exclusive_turns())
            }
        }
        program /= STEPS.len();
    }
    answers.extend(rivals.iter().chain(&holder).chain(&commit).map(Ticket::is_ready));
    answers
}

#[test]
fn f32_a_thin_lock_answers_like_an_inflated_one() {
    // All programs of up to five steps.
    for program in 0..STEPS.len().pow(5) {
        let [thin, inflated] = [false, true].map(|is_always_inflated| answers(program, is_always_inflated));
        assert_eq!(thin, inflated, "program {program}");
    }
}
