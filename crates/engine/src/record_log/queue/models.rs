//! Loom models of the queue: all work is done once, in the order of the state changes, whichever thread does
//! it.
//!
//! The state is a counter, and each item of work is a number from that counter. So two submissions must be
//! done as `[0, 1]`. A `try_lock` of the list of finished work fails if two threads work at the same time.

use loom::sync::{Arc, Mutex};
use loom::thread;

use super::{Queue, Urgency};

type Numbers = Queue<u64, u64>;

/// Adds the next number as work.
fn submit_next(queue: &Numbers, urgency: Urgency) {
    queue.submit(urgency, |next, waiting| {
        waiting.push(*next);
        *next += 1;
    });
}

#[test]
fn loom_a_thread_does_all_that_two_others_ask_for_in_its_order() {
    loom::model(|| {
        let queue = Arc::new(Numbers::new(0));
        let done = Arc::new(Mutex::new(Vec::new()));
        let server = {
            let queue = Arc::clone(&queue);
            let done = Arc::clone(&done);
            thread::spawn(move || queue.serve(|numbers| done.lock().unwrap().extend(numbers), || {}))
        };
        let other = {
            let queue = Arc::clone(&queue);
            thread::spawn(move || submit_next(&queue, Urgency::Now))
        };
        submit_next(&queue, Urgency::Now);
        other.join().unwrap();
        queue.close();
        server.join().unwrap();
        assert_eq!(*done.lock().unwrap(), [0, 1]);
    });
}

#[test]
fn loom_without_a_thread_the_callers_do_all_and_one_at_a_time() {
    loom::model(|| {
        let queue = Arc::new(Numbers::new(0));
        let done = Arc::new(Mutex::new(Vec::new()));
        let submit_and_work = |queue: &Numbers, done: &Mutex<Vec<u64>>| {
            submit_next(queue, Urgency::Now);
            queue.run_on_this_thread(|numbers| {
                let mut done = done.try_lock().expect("two work at a time");
                done.extend(numbers);
            });
        };
        let other = {
            let queue = Arc::clone(&queue);
            let done = Arc::clone(&done);
            thread::spawn(move || submit_and_work(&queue, &done))
        };
        submit_and_work(&queue, &done);
        other.join().unwrap();
        assert_eq!(*done.lock().unwrap(), [0, 1]);
    });
}

#[test]
fn loom_a_helper_and_the_thread_work_one_at_a_time_and_a_close_waits_for_both() {
    loom::model(|| {
        let queue = Arc::new(Numbers::new(0));
        let done = Arc::new(Mutex::new(Vec::new()));
        let work =
            |done: &Mutex<Vec<u64>>, numbers| done.try_lock().expect("two work at a time").extend(numbers);
        // A helper takes only work that is not urgent.
        submit_next(&queue, Urgency::Later);
        let helper = {
            let queue = Arc::clone(&queue);
            let done = Arc::clone(&done);
            thread::spawn(move || queue.help(|numbers| work(&done, numbers)))
        };
        submit_next(&queue, Urgency::Now);
        queue.close();
        queue.serve(|numbers| work(&done, numbers), || {});
        // The helper is not joined yet, so `serve` itself must have waited for it.
        assert_eq!(*done.lock().unwrap(), [0, 1]);
        helper.join().unwrap();
    });
}

#[test]
fn loom_held_work_runs_after_its_release() {
    loom::model(|| {
        let queue = Arc::new(Numbers::new(0));
        let done = Arc::new(Mutex::new(Vec::new()));
        queue.hold();
        let server = {
            let queue = Arc::clone(&queue);
            let done = Arc::clone(&done);
            thread::spawn(move || queue.serve(|numbers| done.lock().unwrap().push(numbers), || {}))
        };
        submit_next(&queue, Urgency::Now);
        submit_next(&queue, Urgency::Now);
        queue.release();
        queue.close();
        server.join().unwrap();
        // Both numbers came in one batch, although each was urgent.
        assert_eq!(*done.lock().unwrap(), [[0, 1]]);
    });
}
