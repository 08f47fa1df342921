//! Compares the upper bits of eight words at once. Lookups in the hash index spend most of their instructions
//! here: each word is a slot, and its upper 13 bits, the *field*, are the fingerprint of a key.
//!
//! A field holds a variable number of hash bits, then a one (the *end bit*), then zeros. The number varies
//! because each split of a page of the index uses up one bit (`index/hash/slot.rs`). The field matches a
//! wanted fingerprint if both agree in all bits above the end bit. With fields of six bits:
//!
//! ```text
//! field   101100    the hash bits 101, and the end bit
//! wanted  101011    matches, because it begins with 101
//! wanted  100011    does not match
//! ```
//!
//! Every implementation takes the same steps:
//!
//! 1. `field & -field` isolates the end bit.
//! 2. `field ^ wanted` has a one wherever the two differ.
//! 3. They differ nowhere above the end bit exactly if that difference is less than twice the end bit.
//!
//! In the example, twice the end bit is `001000`. The difference `000111` is less than that, and `001111` is
//! not.
//!
//! Invariant: all implementations give the same result. The target processor determines which one is
//! compiled.

/// The length of the compared field, which is at the upper end of each word.
const FIELD_BITS: u32 = 13;

/// Compares `wanted`, which has at most 13 bits, with the field of each word. Bits `2 * n` and `2 * n + 1` of
/// the result are both set if word `n` matches, because that is the mask that SSE2 gives. A field of 0, as in
/// an empty slot, has no end bit and never matches.
#[inline]
pub(crate) fn matching_fields(words: &[u64; 8], wanted: u16) -> u32 {
    compare(words, Some(wanted))
}

/// Like [`matching_fields`], but for the words whose field is 0.
#[inline]
pub(crate) fn zero_fields(words: &[u64; 8]) -> u32 {
    compare(words, None) ^ 0xffff
}

/// Without a `wanted` fingerprint nothing differs, so each field with an end bit matches.
#[inline]
fn compare(words: &[u64; 8], wanted: Option<u16>) -> u32 {
    #[cfg(any(
        all(target_arch = "x86_64", target_feature = "sse2"),
        all(target_arch = "aarch64", target_feature = "neon")
    ))]
    {
        // SAFETY: a function with target features may be called only if the processor supports them. This
        // code is compiled only for targets with SSE2 or NEON.
        #[expect(unsafe_code, reason = "the target has these vector instructions")]
        unsafe {
            match_vector(words, wanted)
        }
    }
    #[cfg(not(any(
        all(target_arch = "x86_64", target_feature = "sse2"),
        all(target_arch = "aarch64", target_feature = "neon")
    )))]
    match_scalar(words, wanted)
}

#[cfg(all(target_arch = "x86_64", target_feature = "sse2"))]
#[target_feature(enable = "sse2")]
#[inline]
fn match_vector(words: &[u64; 8], wanted: Option<u16>) -> u32 {
    use std::arch::x86_64::{
        __m128i, _mm_add_epi16, _mm_and_si128, _mm_castps_si128, _mm_castsi128_ps, _mm_cmpgt_epi16,
        _mm_movemask_epi8, _mm_packs_epi32, _mm_set_epi64x, _mm_set1_epi16, _mm_setzero_si128,
        _mm_shuffle_ps, _mm_srli_epi32, _mm_sub_epi16, _mm_xor_si128,
    };
    /// Selects the upper halves of two pairs of words.
    const UPPER: i32 = 0b11_01_11_01;
    const SHIFT: i32 = (32 - FIELD_BITS).cast_signed();
    let [a, b, c, d, e, f, g, h] = words.map(u64::cast_signed);
    let pair = |low, high| _mm_castsi128_ps(_mm_set_epi64x(high, low));
    // The fields of two pairs of words, in four lanes of 32 bits.
    let four_fields = |first_pair, second_pair| {
        let upper_halves = _mm_castps_si128(_mm_shuffle_ps::<UPPER>(first_pair, second_pair));
        _mm_srli_epi32::<SHIFT>(upper_halves)
    };
    // All fields, in eight lanes of 16 bits.
    let fields: __m128i =
        _mm_packs_epi32(four_fields(pair(a, b), pair(c, d)), four_fields(pair(e, f), pair(g, h)));

    let differing =
        _mm_xor_si128(fields, wanted.map_or(fields, |wanted| _mm_set1_epi16(wanted.cast_signed())));
    let end_bits = _mm_and_si128(fields, _mm_sub_epi16(_mm_setzero_si128(), fields));
    // Twice a field fits into 15 bits, so a signed comparison is correct.
    let matching = _mm_cmpgt_epi16(_mm_add_epi16(end_bits, end_bits), differing);
    // The mask takes one bit from each byte, which makes two bits for each lane.
    _mm_movemask_epi8(matching).cast_unsigned()
}

#[cfg(all(target_arch = "aarch64", target_feature = "neon"))]
#[target_feature(enable = "neon")]
#[inline]
fn match_vector(words: &[u64; 8], wanted: Option<u16>) -> u32 {
    use std::arch::aarch64::{
        vaddq_u16, vaddvq_u16, vandq_u16, vcgtq_u16, vcombine_u16, vcreate_u16, vdupq_n_u16, veorq_u16,
        vshrq_n_u16, vsubq_u16, vuzp2q_u16,
    };
    const SHIFT: i32 = (16 - FIELD_BITS).cast_signed();
    let [a, b, c, d, e, f, g, h] = *words;
    let pair = |low, high| vcombine_u16(vcreate_u16(low), vcreate_u16(high));
    // Two selections of the odd lanes leave the upper quarter of each word.
    let upper = vuzp2q_u16(vuzp2q_u16(pair(a, b), pair(c, d)), vuzp2q_u16(pair(e, f), pair(g, h)));
    let fields = vshrq_n_u16::<SHIFT>(upper);

    let differing = veorq_u16(fields, wanted.map_or(fields, |wanted| vdupq_n_u16(wanted)));
    let end_bits = vandq_u16(fields, vsubq_u16(vdupq_n_u16(0), fields));
    let matching = vcgtq_u16(vaddq_u16(end_bits, end_bits), differing);
    // NEON has no instruction for a mask. Lane `n` of this constant is `0b11 << (2 * n)`, so the sum of the
    // matching lanes is the result.
    let result_bits = pair(0x00c0_0030_000c_0003, 0xc000_3000_0c00_0300);
    vaddvq_u16(vandq_u16(matching, result_bits)).into()
}

#[cfg(any(
    test,
    not(any(
        all(target_arch = "x86_64", target_feature = "sse2"),
        all(target_arch = "aarch64", target_feature = "neon")
    ))
))]
fn match_scalar(words: &[u64; 8], wanted: Option<u16>) -> u32 {
    let mut mask = 0;
    // The last word comes first, so that its bits end up highest.
    for word in words.iter().rev() {
        let field = u16::try_from(word >> (u64::BITS - FIELD_BITS)).expect("thirteen bits");
        let end_bit = field.isolate_lowest_one();
        let is_match = (field ^ wanted.unwrap_or(field)) < 2 * end_bit;
        mask = mask << 2 | if is_match { 0b11 } else { 0 };
    }
    mask
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::{FIELD_BITS, match_scalar, matching_fields, zero_fields};

    /// The position of the field in a word.
    const FIELD_SHIFT: u32 = u64::BITS - FIELD_BITS;

    #[test]
    fn the_vector_and_the_scalar_comparison_agree() {
        let mut random = pentad_testkit::Random::new(1);
        let mut next = || random.bits();
        let mut agreed = 0;
        for _ in 0..20_000 {
            // The fingerprint of a lookup has the full length, so its end bit is the lowest bit.
            let wanted = u16::try_from(next() >> FIELD_SHIFT).unwrap() | 1;
            let words: [u64; 8] = std::array::from_fn(|_| match next() % 4 {
                // An empty or a deleted slot, whose field is 0.
                0 => next() % 2,
                1 => next(),
                // A matching field: the upper bits of `wanted`, followed by an end bit.
                _ => {
                    let end_position = next() % u64::from(FIELD_BITS);
                    let field = (u64::from(wanted) >> end_position | 1) << end_position;
                    let lower_bits = next() >> FIELD_BITS;
                    field << FIELD_SHIFT | lower_bits
                }
            });
            agreed += matching_fields(&words, wanted).count_ones();
            assert_eq!(
                matching_fields(&words, wanted),
                match_scalar(&words, Some(wanted)),
                "{wanted:#x} {words:x?}"
            );
            let zeros = words
                .iter()
                .rev()
                .fold(0, |mask, word| mask << 2 | if word >> FIELD_SHIFT == 0 { 0b11 } else { 0 });
            assert_eq!(zero_fields(&words), zeros, "{words:x?}");
        }
        assert!(agreed > 20_000, "hardly anything agreed: {agreed}");
    }
}
