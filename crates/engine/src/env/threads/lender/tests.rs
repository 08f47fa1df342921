//! Tests that a lent value outlives its loans, and is freed with the last one.

use super::*;

#[cfg(not(loom))]
#[test]
fn a_replaced_value_lives_until_its_last_loan_ends() {
    let lender = Lender::<u64>::default();
    assert!(
        std::thread::scope(|scope| scope.spawn(|| lender.lend().is_none()).join().unwrap()),
        "not enrolled"
    );
    enrol_for_loans();
    let first = Arc::new(1);
    lender.replace(Arc::clone(&first));
    let loan = lender.lend().unwrap();
    assert!(lender.lend().is_none(), "a thread has one loan at a time");

    lender.replace(Arc::new(2));
    lender.replace(Arc::new(3));
    assert_eq!((*loan, Arc::strong_count(&first)), (1, 2));
    drop(loan);
    assert_eq!((*lender.lend().unwrap(), Arc::strong_count(&first)), (3, 1));
}

#[cfg(not(loom))]
#[test]
fn ended_threads_leave_their_seats_to_others() {
    let lender = Lender::<u64>::default();
    for _ in 0..4_200 {
        let borrow = || {
            enrol_for_loans();
            lender.lend().is_some()
        };
        // Unlike the end of a scope, a join waits for the thread's destructors.
        assert!(std::thread::scope(|scope| scope.spawn(borrow).join().unwrap()));
    }
}

/// The sanitizers report a read of a freed value.
#[cfg(not(loom))]
#[test]
fn readers_see_whole_values_while_a_writer_replaces_them() {
    const LAST: u64 = 20_000;
    let lender = Lender::<Vec<u64>>::default();
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                enrol_for_loans();
                let mut newest = 0;
                while newest < LAST {
                    let Some(loan) = lender.lend().filter(|loan| !loan.is_empty()) else { continue };
                    assert!(loan[0] >= newest && loan.iter().all(|number| *number == loan[0]));
                    newest = loan[0];
                }
            });
        }
        (1..=LAST).for_each(|number| lender.replace(Arc::new(vec![number; 8])));
    });
}

/// Loom reports a drop that is not ordered after every read, because the drop needs the number to itself.
#[cfg(loom)]
#[derive(Default)]
struct Watched(loom::sync::atomic::AtomicU64);

#[cfg(loom)]
impl Drop for Watched {
    fn drop(&mut self) {
        self.0.with_mut(|_| ());
    }
}

#[cfg(loom)]
#[test]
fn loom_a_lent_value_is_not_freed() {
    loom::model(|| {
        let lender = Lender::<Watched>::default();
        let first = Arc::new(Watched::default());
        // The weak reference keeps the memory, so that a fault is reported and not undefined.
        let weak = Arc::downgrade(&first);
        lender.replace_among(first, std::iter::empty);
        let shared = Arc::new((lender, Hazard(AtomicPtr::new(null_mut()))));
        let reader = loom::thread::spawn({
            let shared = Arc::clone(&shared);
            let weak = weak.clone();
            move || {
                if let Some(loan) = shared.0.lend_with(&shared.1) {
                    assert!(weak.strong_count() > 0 || !std::ptr::eq(weak.as_ptr(), &*loan));
                    loan.0.load(Relaxed);
                }
            }
        });
        shared.0.replace_among(Arc::default(), || std::iter::once(&shared.1));
        reader.join().unwrap();
        assert_eq!(weak.strong_count(), 0, "a gift was not dropped");
    });
}
