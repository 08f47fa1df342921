//! A loom model of gaps: a scan records a gap while a key is written into it.

use loom::sync::Arc;
use loom::sync::atomic::{AtomicBool, Ordering};
use loom::thread;

use super::{Direction, Gaps, Sought};
use crate::index::version::View;

#[test]
fn loom_a_key_that_is_published_lies_in_no_gap() {
    loom::model(|| {
        let gaps = Arc::new(Gaps::default());
        // These stand for the runs, in which a scan looks for the key, and for the published end of the log.
        let pushed = Arc::new(AtomicBool::new(false));
        let published = Arc::new(AtomicBool::new(false));
        let writer = {
            let gaps = Arc::clone(&gaps);
            let pushed = Arc::clone(&pushed);
            let published = Arc::clone(&published);
            thread::spawn(move || {
                pushed.store(true, Ordering::Relaxed);
                gaps.cut(std::iter::once(&b"key"[..]));
                published.store(true, Ordering::Release);
            })
        };
        let reader = {
            let gaps = Arc::clone(&gaps);
            let pushed = Arc::clone(&pushed);
            thread::spawn(move || {
                gaps.record_shared(b"a".to_vec()..b"z".to_vec(), 1, View::default(), |_| {
                    !pushed.load(Ordering::Relaxed)
                });
            })
        };
        if published.load(Ordering::Acquire) {
            assert_eq!(
                gaps.skip(b"key", Direction::Forward, &View::default(), Sought::Rows),
                None,
                "it would be jumped over"
            );
        }
        writer.join().unwrap();
        reader.join().unwrap();
        assert_eq!(gaps.skip(b"key", Direction::Forward, &View::default(), Sought::Rows), None);
    });
}
