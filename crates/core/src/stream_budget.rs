//! `StreamBudget`: the memory that the short streams of a store or of a client share.
//!
//! A stream reserves its memory before it allocates it, and never waits for it. Without a reservation it moves
//! its bytes to the disk or the bucket.
//!
//! Invariant: all reservations together are within the budget.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A number of bytes. Its clones share them.
#[derive(Clone, Debug)]
pub struct StreamBudget {
    free_bytes: Arc<AtomicUsize>,
}

impl StreamBudget {
    /// A budget of `bytes`, all of them free.
    pub fn new(bytes: usize) -> Self {
        Self { free_bytes: Arc::new(AtomicUsize::new(bytes)) }
    }

    /// The bytes that nobody has reserved.
    pub fn free_bytes(&self) -> usize {
        self.free_bytes.load(Relaxed)
    }

    /// A reservation of no bytes.
    pub fn reservation(&self) -> Reservation {
        Reservation { bytes: 0, budget: self.clone() }
    }
}

/// The share of one stream in a [`StreamBudget`]. A drop gives it back.
#[derive(Debug)]
pub struct Reservation {
    bytes: usize,
    budget: StreamBudget,
}

impl Reservation {
    /// The size of the share.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Raises the share to at least `bytes`. Returns `false` instead if the budget lacks them.
    pub fn grow_to(&mut self, bytes: usize) -> bool {
        let missing_bytes = bytes.saturating_sub(self.bytes);
        let take = |free_bytes: usize| free_bytes.checked_sub(missing_bytes);
        let has_grown = self.budget.free_bytes.try_update(Relaxed, Relaxed, take).is_ok();
        if has_grown {
            self.bytes += missing_bytes;
        }
        has_grown
    }

    /// Gives `buffer` a capacity for `length` bytes, and pays for it. Returns `false` instead if the budget
    /// lacks them. The capacity doubles, as that of a `Vec` does, but not beyond `length_max`.
    pub fn make_room(&mut self, buffer: &mut Vec<u8>, length: usize, length_max: usize) -> bool {
        if length <= self.bytes {
            return true;
        }
        let has_grown = self.grow_to(self.capacity_for(length, length_max));
        if has_grown {
            buffer.reserve_exact(self.bytes - buffer.len());
            buffer.shrink_to(self.bytes);
        }
        has_grown
    }

    /// Whether [`Reservation::make_room`] would succeed now.
    pub fn has_room(&self, length: usize, length_max: usize) -> bool {
        length <= self.bytes || self.capacity_for(length, length_max) - self.bytes <= self.budget.free_bytes()
    }

    fn capacity_for(&self, length: usize, length_max: usize) -> usize {
        (2 * self.bytes).min(length_max).max(length)
    }

    /// Gives the whole share back.
    pub fn release(&mut self) {
        self.budget.free_bytes.fetch_add(std::mem::take(&mut self.bytes), Relaxed);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn f14_buffers_grow_only_within_their_budget() {
        let budget = StreamBudget::new(100);
        let (mut first, mut buffer) = (budget.reservation(), Vec::new());
        for (length, capacity) in [(20, 20), (21, 40), (40, 40), (41, 70)] {
            assert!(first.has_room(length, 70) && first.make_room(&mut buffer, length, 70));
            assert_eq!((first.bytes(), buffer.capacity()), (capacity, capacity));
        }

        let mut second = budget.reservation();
        assert!(!second.has_room(31, 70) && !second.make_room(&mut Vec::new(), 31, 70));
        assert!(second.grow_to(30));
        assert_eq!(budget.free_bytes(), 0);

        drop(first);
        second.release();
        assert_eq!(budget.free_bytes(), 100);
    }
}
