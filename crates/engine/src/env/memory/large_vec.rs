//! Vectors that ask for huge pages once they are large. In small pages, the arrays of a commit with millions of rows
//! cost more in page faults than in all other work.

/// Shorter vectors usually get memory that the allocator has used before.
const LARGE_BYTES: usize = 8 << 20;

/// Like [`Vec::with_capacity`].
#[inline]
pub(crate) fn large_vec<T>(capacity: usize) -> Vec<T> {
    let vector = Vec::with_capacity(capacity);
    advise(&vector);
    vector
}

/// Like [`Vec::reserve`].
#[inline]
pub(crate) fn reserve_large<T>(vector: &mut Vec<T>, additional: usize) {
    if vector.capacity() - vector.len() < additional {
        vector.reserve(additional);
        advise(vector);
    }
}

/// Pushes the element that `make` builds. A plain push builds it on the stack, and the copy from there stalls.
#[cfg_attr(optimized, inline(always))]
pub(crate) fn push_in_place<T>(vector: &mut Vec<T>, make: impl FnOnce() -> T) -> &mut T {
    // After this loop the compiler knows that the push cannot grow the vector.
    while vector.len() == vector.capacity() {
        std::hint::cold_path();
        vector.reserve(1);
    }
    vector.push_mut(make())
}

#[inline]
fn advise<T>(vector: &Vec<T>) {
    let start = vector.as_ptr().addr();
    advise_large(start..start + vector.capacity() * size_of::<T>());
}

/// Asks for huge pages, if the allocation at these addresses is large.
#[inline]
pub(crate) fn advise_large(addresses: std::ops::Range<usize>) {
    if addresses.len() >= LARGE_BYTES {
        // The advice includes the allocator's header. A mapping that it splits could not grow without a copy.
        super::page_cache::prefer_huge_pages(addresses);
    }
}
