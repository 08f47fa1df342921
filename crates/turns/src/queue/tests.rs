//! The rules of the queue, with a clock that the test moves.

use std::sync::atomic::AtomicU64;

use super::state::{TURNS_MAX, WRITE_TIME_MAX};
use super::*;
use crate::key_set::tests::keys;

const LENGTH: Duration = Duration::from_secs(30);

/// A queue that starts no timer.
fn queue() -> Queue {
    let queue = Queue::default();
    queue.0.change(|state| state.has_timer = true);
    queue
}

fn pass(queue: &Queue, time: Duration) {
    queue.0.change(|state| state.expire(Instant::now() + time));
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
fn f32_writes_pass_between_two_turns_and_other_keys_never_wait() {
    let queue = queue();
    let unlisted = queue.write(None, false, || unreachable!("there is no turn"));
    let (first, second) = (turn(&queue, "a"), turn(&queue, "ac"));
    assert!(write(&queue, "c").is_ready(), "a waiting turn holds nothing");
    let mut tickets = vec![unlisted, first, write(&queue, "ab"), second];
    while !tickets.is_empty() {
        assert!(tickets[0].is_ready() && !tickets[1..].iter().any(Ticket::is_ready));
        assert!(write(&queue, "b").is_ready());
        tickets.remove(0);
    }
    assert!(!queue.0.has_turns.load(SeqCst));
}

#[test]
fn f31_f32_stalled_turns_and_writes_hold_others_up_for_a_limited_time() {
    let queue = queue();
    let (stalled, unpolled) = (running(&queue, "a"), turn(&queue, "b"));
    let (of_a, of_b) = (write(&queue, "a"), write(&queue, "b"));
    pass(&queue, Duration::from_secs(1));
    assert!(unpolled.is_over() && of_b.is_ready() && !of_a.is_ready());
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
    let (commit, late) = (fenced(&queue, &intact, "a"), write(&queue, "b"));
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
    let (first, second) = (running(&queue, "a"), running(&queue, "b"));
    let (loser, winner) = (fenced(&queue, &first, "b"), fenced(&queue, &second, "a"));
    assert!(!loser.is_ready() && !loser.lifts_fence() && winner.is_ready() && winner.lifts_fence());
}

#[test]
fn f24_a_full_queue_grants_no_turn_and_still_holds_writes_back() {
    let queue = queue();
    queue.0.change(|state| {
        (0..TURNS_MAX).for_each(|_| assert!(state.add_turn(keys("", ["a"]), LENGTH).is_some()))
    });
    assert!(queue.turn(&Claim::new(keys("", ["other"]), LENGTH, false)).is_none());
    let write = write(&queue, "a");
    assert!(!write.is_ready());
    queue.close();
    assert!(write.is_ready());
}

/// Nothing but the fence guards the counter here.
#[test]
fn f32_threads_lose_no_update_under_a_lock() {
    let (queue, counter) = (queue(), AtomicU64::new(0));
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
            scope.spawn(|| (0..300).for_each(|_| locked()));
            scope.spawn(|| (0..300).for_each(plain));
        }
    });
    assert_eq!(counter.into_inner(), 1_800);
}
