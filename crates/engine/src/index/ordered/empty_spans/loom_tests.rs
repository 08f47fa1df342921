//! A loom model of spans: a scan records a span while a key is written into it.

use loom::sync::Arc;
use loom::sync::atomic::{AtomicBool, Ordering};
use loom::thread;

use super::{Direction, EmptySpans, Sought};
use crate::index::version::View;

#[test]
fn loom_a_key_that_is_published_lies_in_no_span() {
    loom::model(|| {
        let spans = Arc::new(EmptySpans::default());
        // These stand for the runs, in which a scan looks for the key, and for the published end of the log.
        let pushed = Arc::new(AtomicBool::new(false));
        let published = Arc::new(AtomicBool::new(false));
        let writer = {
            let spans = Arc::clone(&spans);
            let pushed = Arc::clone(&pushed);
            let published = Arc::clone(&published);
            thread::spawn(move || {
                pushed.store(true, Ordering::Relaxed);
                spans.cut(std::iter::once(&b"key"[..]));
                published.store(true, Ordering::Release);
            })
        };
        let reader = {
            let spans = Arc::clone(&spans);
            let pushed = Arc::clone(&pushed);
            thread::spawn(move || {
                spans.record_shared(b"a".to_vec()..b"z".to_vec(), 1, View::default(), |_| {
                    !pushed.load(Ordering::Relaxed)
                });
            })
        };
        if published.load(Ordering::Acquire) {
            assert_eq!(
                spans.skip(b"key", Direction::Forward, &View::default(), Sought::Rows),
                None,
                "it would be jumped over"
            );
        }
        writer.join().unwrap();
        reader.join().unwrap();
        assert_eq!(spans.skip(b"key", Direction::Forward, &View::default(), Sought::Rows), None);
    });
}
