//! `UnreadPuts`: the puts of a transaction that a range has yet to return, from either end.

use bytes::Bytes;

use crate::draft::overlay::Puts;
use crate::draft::spans::End;
use crate::turns::{Cut, Span};

#[derive(Debug)]
pub(super) struct Put {
    pub(super) key: Bytes,
    /// `None` for a stream.
    pub(super) value: Option<Bytes>,
}

#[derive(Debug)]
pub(super) struct UnreadPuts {
    /// Neither end has taken a put of this span.
    span: Span,
    /// The next put of each [`End`], once it was looked up. It waits here while stored rows come before it.
    next: [Option<Put>; 2],
}

impl UnreadPuts {
    pub(super) fn new(span: Span) -> Self {
        Self { span, next: [None, None] }
    }

    /// Takes the next put of `end`, if `is_due` accepts its key.
    pub(super) fn take_if(
        &mut self,
        puts: &Puts,
        end: End,
        is_due: impl FnOnce(&[u8]) -> bool,
    ) -> Option<Put> {
        if self.next[end as usize].is_none() && !puts.is_empty() && !self.span.is_empty() {
            self.look_up(puts, end);
        }
        let put = self.next[end as usize].take_if(|put| is_due(&put.key))?;
        // Both ends may have looked up the last put.
        self.next[end.opposite() as usize].take_if(|other| other.key == put.key);
        end.pass(&mut self.span, Cut::around(put.key.clone()));
        Some(put)
    }

    fn look_up(&mut self, puts: &Puts, end: End) {
        let mut unread = puts.range(Cut::bounds(self.span.clone()));
        let next = match end {
            End::Front => unread.next(),
            End::Back => unread.next_back(),
        };
        match next {
            Some((key, value)) => {
                self.next[end as usize] = Some(Put { key: key.clone(), value: value.clone() })
            }
            // An empty span spares the further lookups.
            None => self.span = Cut::END..Cut::START,
        }
    }
}
