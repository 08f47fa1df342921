//! The rules of the queue, with a clock that the test moves.

use std::cell::Cell;

use super::rules::exclusive::{GAP_TIME, LONG_TIME_MIN, SLOW_TIME_MIN, TICK_TIME_MAX};
use super::rules::{OFFER_TIME_MIN, TURNS_MAX, WRITE_TIME_MAX};
use super::*;
use crate::key_set::tests::keys;
use crate::span::Cut;

const LENGTH: Duration = Duration::from_secs(6);

thread_local! {
    static NOW: Cell<Instant> = Cell::new(Instant::now());
    static COMPARISONS: Cell<usize> = const { Cell::new(0) };
}

pub(super) fn count_comparison() {
    COMPARISONS.set(COMPARISONS.get() + 1);
}

/// A queue that starts no timer.
fn queue() -> Queue {
    Queue::with_clock(|| NOW.get(), |_| true, None)
}

/// Returns whether the queue is still active.
fn pass(queue: &Queue, time: Duration) -> bool {
    NOW.set(NOW.get() + time);
    Timer(Arc::clone(&queue.0)).tick()
}

/// Each letter is a key.
fn turn(queue: &Queue, letters: &str) -> Ticket {
    queue.turn(&Claim::new(keys("", letters.chars()), LENGTH, true)).unwrap()
}

fn running(queue: &Queue, letters: &str) -> Ticket {
    Some(turn(queue, letters)).filter(Ticket::is_ready).expect("the keys are free")
}

fn write(queue: &Queue, letters: &str) -> Ticket {
    queue.write(None, false, || keys("", letters.chars()))
}

fn fenced(queue: &Queue, turn: &Ticket, letters: &str) -> Ticket {
    queue.write(Some(turn.id()), true, || keys("", letters.chars()))
}

#[test]
fn f32_an_exclusive_turn_outwaits_a_slow_write_and_never_runs_out() {
    let queue = queue();
    let day = Duration::from_secs(86_400);
    let slow = write(&queue, "a");
    let exclusive = queue.turn(&Claim::exclusive([""]).without_time_limit()).unwrap();
    pass(&queue, day);
    assert!(!exclusive.is_ready());
    drop(slow);
    assert!(exclusive.is_ready());
    let later = write(&queue, "b");
    pass(&queue, day);
    assert!(exclusive.is_intact() && !later.is_ready());
}

#[test]
fn f32_writes_pass_between_two_turns_and_other_keys_never_wait() {
    let queue = queue();
    let unlisted = queue.write(None, false, || unreachable!("there is no turn"));
    let first = turn(&queue, "a");
    let second = turn(&queue, "ac");
    assert!(write(&queue, "c").is_ready(), "a waiting turn holds nothing");
    let mut tickets = vec![unlisted, first, write(&queue, "ab"), second];
    while !tickets.is_empty() {
        assert!(tickets[0].is_ready() && !tickets[1..].iter().any(Ticket::is_ready));
        assert!(write(&queue, "b").is_ready());
        tickets.remove(0);
    }
    assert!((0..IDLE_TICKS_MAX).all(|_| pass(&queue, Timer::PERIOD)) && !pass(&queue, Timer::PERIOD));
    queue.write(None, false, || unreachable!("the queue is idle"));
}

#[test]
fn f31_f32_stalled_turns_and_writes_hold_others_up_for_a_limited_time() {
    let queue = queue();
    let stalled = running(&queue, "a");
    let _unpolled = turn(&queue, "b");
    let of_a = write(&queue, "a");
    let of_b = write(&queue, "b");
    pass(&queue, Duration::from_secs(1));
    assert!(of_b.is_ready() && !of_a.is_ready());
    pass(&queue, LENGTH);
    assert!(of_a.is_ready() && !fenced(&queue, &stalled, "a").lifts_fence());
    let next = turn(&queue, "a");
    assert!(!next.is_ready());
    pass(&queue, WRITE_TIME_MAX);
    assert!(next.is_ready() && !fenced(&queue, &next, "a").lifts_fence(), "the write is still in flight");
    assert!(!fenced(&queue, &running(&queue, "a"), "a").lifts_fence());
}

#[test]
fn f31_only_an_intact_turn_lifts_a_fence_and_nothing_overtakes_its_commit() {
    let queue = queue();
    let broken = running(&queue, "ab");
    write(&queue, "b").overtake();
    assert!(!fenced(&queue, &broken, "a").lifts_fence());

    let intact = running(&queue, "ab");
    let commit = fenced(&queue, &intact, "a");
    let late = write(&queue, "b");
    assert!(commit.lifts_fence() && !fenced(&queue, &intact, "a").lifts_fence());
    drop(intact);
    late.overtake();
    pass(&queue, LENGTH);
    assert!(commit.is_ready() && !late.is_ready());
    drop(commit);
    assert!(late.is_ready());
}

#[test]
fn f32_two_turns_that_write_the_keys_of_each_other_do_not_deadlock() {
    let queue = queue();
    let first = running(&queue, "a");
    let second = running(&queue, "b");
    let loser = fenced(&queue, &first, "b");
    let winner = fenced(&queue, &second, "a");
    assert!(!loser.is_ready() && !loser.lifts_fence() && winner.is_ready() && winner.lifts_fence());
}

#[test]
fn f24_a_full_queue_grants_no_turn_and_still_holds_writes_back() {
    let queue = queue();
    let _turns = Vec::from_iter((0..TURNS_MAX).map(|_| turn(&queue, "a")));
    assert!(queue.turn(&Claim::new(keys("", ["other"]), LENGTH, false)).is_none());
    let write = write(&queue, "a");
    assert!(!write.is_ready());
    queue.close();
    assert!(write.is_ready());
}

/// Nothing but the fence guards the counter here.
#[test]
fn f32_threads_lose_no_update_under_a_lock() {
    let queue = queue();
    let counter = AtomicU64::new(0);
    let locked = || loop {
        let turn = turn(&queue, "a");
        turn.wait();
        let read = counter.load(SeqCst);
        thread::yield_now();
        let commit = fenced(&queue, &turn, "a");
        if commit.lifts_fence() {
            return counter.store(read + 1, SeqCst);
        }
    };
    let plain = |round: u32| {
        let write = write(&queue, "a");
        if round.is_multiple_of(4) {
            write.overtake();
        }
        write.wait();
        counter.fetch_add(1, SeqCst);
    };
    thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                for _ in 0..300 {
                    locked();
                }
            });
            scope.spawn(|| {
                for number in 0..300 {
                    plain(number);
                }
            });
        }
    });
    assert_eq!(counter.into_inner(), 1_800);
}

/// Each turn waited five seconds for the write of a paused client, and held back the writes of its own keys.
#[test]
fn f35_a_stalled_write_of_other_keys_delays_only_the_first_turn_and_briefly() {
    let queue = queue();
    let unlisted = write(&queue, "a");
    let first = turn(&queue, "b");
    pass(&queue, UNLISTED_TIME_MAX);
    assert!(first.is_ready() && !first.is_intact(), "the write may have any key");
    drop(first);
    let _listed = write(&queue, "a");
    assert!(!running(&queue, "b").is_intact());
    drop(unlisted);
    assert!(running(&queue, "b").is_intact());
}

#[test]
fn f35_tickets_that_nobody_polls_let_others_pass_and_keep_their_positions() {
    let queue = queue();
    let unpolled_turn = turn(&queue, "a");
    let unpolled_write = write(&queue, "a");
    let eager = turn(&queue, "a");
    let last = turn(&queue, "a");
    pass(&queue, OFFER_TIME_MIN);
    pass(&queue, OFFER_TIME_MIN);
    assert!(eager.is_ready() && !unpolled_write.is_ready() && !unpolled_turn.is_ready() && eager.is_intact());
    drop(eager);
    for ticket in [unpolled_write, unpolled_turn] {
        // The second offer lasts longer.
        pass(&queue, OFFER_TIME_MIN);
        assert!(!last.is_ready() && ticket.is_ready());
    }
    assert!(last.is_ready());
}

/// Each step of the queue visited all waiters.
#[test]
fn f35_the_work_for_a_waiter_does_not_grow_with_the_queue() {
    const WAITERS: usize = 2_000;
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
        let claims = (0..WAITERS).map(|number| Claim::new(shape(number), LENGTH, true));
        let turns = Vec::from_iter(claims.map(|claim| queue.turn(&claim).unwrap()));
        for (number, turn) in turns.into_iter().enumerate() {
            assert!(turn.is_ready());
            let plain = queue.write(None, false, || shape(number));
            assert!(queue.write(Some(turn.id()), true, || shape(number)).lifts_fence());
            assert!(plain.is_ready());
        }
        assert!(COMPARISONS.get() < 12 * WAITERS, "{}", COMPARISONS.get());
    }
}

#[test]
fn f32_ranges_and_single_keys_find_each_other() {
    let mut all = KeySet::default();
    all.add_namespace("");
    let sets = [all, keys("", [7]), keys("", 0..100), KeySet::unknown()];
    for (claimed, written) in sets.iter().flat_map(|one| sets.iter().map(move |other| (one, other))) {
        let queue = queue();
        let _turn = queue.turn(&Claim::new(claimed.clone(), LENGTH, false));
        assert!(!queue.write(None, false, || written.clone()).is_ready());
    }
}

fn exclusive(queue: &Queue, namespace: &str) -> (Ticket, Arc<crate::Lease>) {
    let claim = Claim::exclusive([namespace]);
    (queue.turn(&claim).unwrap(), Arc::clone(claim.lease().unwrap()))
}

#[test]
fn f39_only_an_idle_holder_loses_its_lock_and_only_to_a_waiter() {
    let queue = queue();
    let limit = Claim::exclusive([""]).length();
    let (holder, lease) = exclusive(&queue, "");
    assert!(holder.is_ready());
    let tick_for = |time: Duration| {
        for _ in 0..time.as_millis() / TICK_TIME_MAX.as_millis() {
            pass(&queue, TICK_TIME_MAX);
        }
    };
    tick_for(2 * limit);
    let waiter = write(&queue, "a");
    waiter.overtake();
    lease.touch();
    let warnings = queue.0.change(|state| state.rules.check_holders());
    assert!(warnings[0].contains(lease.holder()) && warnings[0].contains("for 120 s"), "{warnings:?}");
    let call = lease.begin_call();
    tick_for(3 * limit);
    drop(call);
    tick_for(limit / 2);
    // The process of the queue stalls.
    pass(&queue, limit);
    assert!(holder.is_intact() && !lease.is_lost() && !waiter.is_ready());
    tick_for(limit / 2);
    assert!(lease.is_lost() && waiter.is_ready());
    assert!(!fenced(&queue, &holder, "a").lifts_fence());
}

#[test]
fn f39_a_long_lock_turns_impatient_writes_away_and_leaves_them_a_gap() {
    let queue = queue();
    let (first, _) = exclusive(&queue, "");
    let (second, _) = exclusive(&queue, "");
    assert!(first.is_ready());
    let impatient = write(&queue, "a");
    impatient.make_impatient();
    assert!(!impatient.is_ready());
    pass(&queue, LONG_TIME_MIN);
    assert!(impatient.is_ready() && impatient.is_turned_away());
    drop((impatient, first));
    assert!(!second.is_ready() && write(&queue, "a").is_ready());
    pass(&queue, GAP_TIME);
    assert!(second.is_ready() && lock(&queue.0.state).rules.turned_away.is_empty());
}

#[test]
fn f39_staged_writes_neither_break_a_lock_nor_hold_up_another_namespace() {
    let queue = queue();
    let (holder, _) = exclusive(&queue, "one");
    assert!(holder.is_ready());
    let staged = queue.write(None, false, KeySet::unknown);
    let (other, _) = exclusive(&queue, "other");
    assert!(!other.is_ready(), "short locks in two namespaces must not starve the write");
    pass(&queue, SLOW_TIME_MIN);
    assert!(!staged.is_ready() && other.is_ready());
    assert!(queue.write(Some(other.id()), true, KeySet::unknown).lifts_fence());
    let ordinary = running(&queue, "a");
    assert!(!queue.write(Some(ordinary.id()), true, KeySet::unknown).is_ready());
    assert!(holder.is_intact());
}

/// A holder that asked for the other namespace waited for ever.
#[test]
fn f39_a_waiter_for_two_namespaces_leaves_the_free_one_to_others() {
    let queue = queue();
    let (holder, _) = exclusive(&queue, "one");
    assert!(holder.is_ready());
    let (next, _) = exclusive(&queue, "one");
    let both = queue.turn(&Claim::exclusive(["one", "other"])).unwrap();
    let (other, _) = exclusive(&queue, "other");
    let (last, _) = exclusive(&queue, "one");
    pass(&queue, SLOW_TIME_MIN);
    assert!(other.is_ready() && !both.is_ready());
    drop((holder, next, other));
    assert!(!last.is_ready() && both.is_ready());
}

#[test]
fn f39_after_a_long_pause_a_call_waits_for_the_next_renewal() {
    let lease = crate::Lease::new(String::new());
    let context = Context::from_waker(Waker::noop());
    let mut renewals = crate::Renewals::new(&lease, Duration::ZERO);
    renewals.confirm();
    assert!(lease.poll_held(&context).is_pending() && renewals.begin());
    drop(renewals);
    assert_eq!(lease.poll_held(&context), Poll::Ready(false));
    lease.end();
    assert_eq!(lease.poll_held(&context), Poll::Ready(true));
}

/// The answers of a queue to a series of calls, one for each digit of `program`.
fn answers(mut program: u32, is_always_inflated: bool) -> Vec<bool> {
    let queue = queue();
    drop(running(&queue, "a"));
    let mut holder = queue.turn(&Claim::exclusive([""]));
    assert!(lock(&queue.0.state).thin.is_some());
    let mut commit = None;
    let mut rivals = Vec::new();
    let mut answers = Vec::new();
    while program > 0 {
        if is_always_inflated {
            lock(&queue.0.state).inflated();
        }
        match (program % 7, &holder) {
            (0, Some(turn)) => answers.extend([turn.is_ready(), turn.is_intact()]),
            (1, Some(turn)) => {
                let ticket = queue.commit_alone(turn.id(), true).unwrap_or_else(|| fenced(&queue, turn, "a"));
                answers.extend([ticket.is_ready(), ticket.lifts_fence()]);
                commit = Some(ticket);
            }
            (2, _) => drop(commit.take()),
            (3, _) => holder = None,
            (4, _) => rivals.push(write(&queue, "a")),
            (5, _) => rivals.extend(std::mem::replace(&mut holder, queue.turn(&Claim::exclusive([""])))),
            _ => answers.push(queue.has_exclusive_turns()),
        }
        program /= 7;
    }
    answers.extend(rivals.iter().chain(&holder).chain(&commit).map(Ticket::is_ready));
    answers
}

#[test]
fn f32_a_thin_lock_answers_like_an_inflated_one() {
    for program in 0..7_u32.pow(5) {
        assert_eq!(answers(program, false), answers(program, true), "program {program}");
    }
}
