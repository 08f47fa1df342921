//! Compares the upper bits of eight words at once. Lookups in the hash index spend most of their instructions
//! here.
//!
//! Invariant: all implementations give the same result. The target processor determines which one is
//! compiled.

/// The length of the compared field, which is at the upper end of each word.
const FIELD_BITS: u32 = 13;

/// Compares `wanted` with the field of each word, in all bits above the field's lowest one bit. The result
/// has two equal bits per word. A field of 0 never matches. `wanted` has at most 13 bits.
#[inline]
pub(crate) fn matching_fields(words: &[u64; 8], wanted: u16) -> u16 {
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
fn match_vector(words: &[u64; 8], wanted: u16) -> u16 {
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
    let four = |one, other| _mm_srli_epi32::<SHIFT>(_mm_castps_si128(_mm_shuffle_ps::<UPPER>(one, other)));
    let fields: __m128i = _mm_packs_epi32(four(pair(a, b), pair(c, d)), four(pair(e, f), pair(g, h)));
    let differing = _mm_xor_si128(fields, _mm_set1_epi16(wanted.cast_signed()));
    let lowest = _mm_and_si128(fields, _mm_sub_epi16(_mm_setzero_si128(), fields));
    // Twice a field fits into 15 bits, so a signed comparison is correct.
    let agree = _mm_cmpgt_epi16(_mm_add_epi16(lowest, lowest), differing);
    u16::try_from(_mm_movemask_epi8(agree)).expect("sixteen bits, one for each byte")
}

#[cfg(all(target_arch = "aarch64", target_feature = "neon"))]
#[target_feature(enable = "neon")]
#[inline]
fn match_vector(words: &[u64; 8], wanted: u16) -> u16 {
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
    let differing = veorq_u16(fields, vdupq_n_u16(wanted));
    let lowest = vandq_u16(fields, vsubq_u16(vdupq_n_u16(0), fields));
    let agree = vcgtq_u16(vaddq_u16(lowest, lowest), differing);
    // NEON has no instruction for a mask, so each lane adds its two bits.
    vaddvq_u16(vandq_u16(agree, pair(0x00c0_0030_000c_0003, 0xc000_3000_0c00_0300)))
}

#[cfg(any(
    test,
    not(any(
        all(target_arch = "x86_64", target_feature = "sse2"),
        all(target_arch = "aarch64", target_feature = "neon")
    ))
))]
fn match_scalar(words: &[u64; 8], wanted: u16) -> u16 {
    let agrees = |word: &u64| {
        let field = u16::try_from(word >> (u64::BITS - FIELD_BITS)).expect("thirteen bits");
        field ^ wanted < 2 * (field & field.wrapping_neg())
    };
    words.iter().rev().fold(0, |all, word| all << 2 | if agrees(word) { 0b11 } else { 0 })
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::{match_scalar, matching_fields};

    #[test]
    fn the_vector_and_the_scalar_comparison_agree() {
        let mut random = pentad_testkit::Random::new(1);
        let mut next = || random.bits();
        let mut agreed = 0;
        for _ in 0..20_000 {
            let wanted = u16::try_from(next() >> 51).unwrap() | 1;
            let words: [u64; 8] = std::array::from_fn(|_| match next() % 4 {
                0 => next() % 2,
                1 => next(),
                // The upper bits of `wanted`, followed by a one.
                _ => {
                    let dropped = next() % 13;
                    ((u64::from(wanted) >> dropped | 1) << dropped) << 51 | next() >> 13
                }
            });
            agreed += matching_fields(&words, wanted).count_ones();
            assert_eq!(
                matching_fields(&words, wanted),
                match_scalar(&words, wanted),
                "{wanted:#x} {words:x?}"
            );
        }
        assert!(agreed > 20_000, "hardly anything agreed: {agreed}");
    }
}
