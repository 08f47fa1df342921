//! The arithmetic of `INCRBYFLOAT`, digit for digit as in Redis on x86-64.
//!
//! Redis adds in C's `long double`, which has 64 significant bits there, and prints 17 decimals. Rust has no such type.
//! So a number is a long integer that counts the *unit*, the least `long double`, and each step rounds as the
//! processor does.

use num_bigint::{BigInt, BigUint, Sign};

use crate::refusal::{Refusal, wrong};

const SIGNIFICANT_BITS: u64 = 64;
/// The unit is 2 to the minus this power.
const FRACTION_BITS: u64 = 16_445;
/// A number of units with more bits is infinite.
const BITS_MAX: u64 = 16_384 + FRACTION_BITS;
const DECIMALS: u32 = 17;
/// Redis refuses a longer text.
const TEXT_BYTES_MAX: usize = 5 * 1024 - 1;
/// With a greater power of ten, every such text is zero or out of range. This bounds the work.
const POWER_MAX: u32 = 11_000;

pub(crate) enum LongDouble {
    /// A number of units.
    Finite(BigInt),
    Infinite,
}

impl LongDouble {
    /// Parses a decimal number. Infinity is valid. NaN is not, nor is a number that is too large or too small.
    pub(crate) fn parse(text: &[u8]) -> Result<Self, Refusal> {
        let text = str::from_utf8(text).ok().filter(|text| text.len() <= TEXT_BYTES_MAX);
        text.and_then(Self::from_text).map_or_else(|| wrong("value is not a valid float"), Ok)
    }

    fn from_text(text: &str) -> Option<Self> {
        // An `f64` has the same syntax.
        let estimate: f64 = text.parse().ok()?;
        let unsigned = text.trim_start_matches(['+', '-']);
        if unsigned.starts_with(char::is_alphabetic) {
            return estimate.is_infinite().then_some(Self::Infinite);
        }
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits: BigUint = format!("{whole}{fraction}").parse().ok()?;
        if digits == BigUint::ZERO {
            return Some(Self::Finite(BigInt::ZERO));
        }

        let exponent = exponent.parse::<i32>().ok()?.checked_sub(fraction.len().try_into().ok()?)?;
        let power = Some(exponent.unsigned_abs()).filter(|power| *power <= POWER_MAX)?;
        let scale = BigUint::from(10_u8).pow(power);
        let (numerator, denominator) =
            if exponent < 0 { (digits, scale) } else { (digits * scale, 1_u8.into()) };
        let units = nearest(&(numerator << FRACTION_BITS), &denominator)?;
        let sign = if estimate.is_sign_negative() { Sign::Minus } else { Sign::Plus };
        (units != BigUint::ZERO).then(|| Self::Finite(BigInt::from_biguint(sign, units)))
    }

    /// The sum, without an exponent or trailing zeros; `None` if it is not finite.
    pub(crate) fn sum_as_text(self, other: Self) -> Option<String> {
        let (Self::Finite(first), Self::Finite(second)) = (self, other) else { return None };
        let (sign, exact) = (first + second).into_parts();
        let one = BigUint::from(1_u8);
        let units = nearest(&exact, &one)?;
        let scale = 10_u64.pow(DECIMALS);
        let scaled = rounded_quotient(&(units * scale), &(one << FRACTION_BITS));

        let minus = if sign == Sign::Minus && scaled != BigUint::ZERO { "-" } else { "" };
        let text =
            format!("{minus}{}.{:0width$}", &scaled / scale, &scaled % scale, width = DECIMALS as usize);
        Some(text.trim_end_matches('0').trim_end_matches('.').to_owned())
    }
}

/// The `long double` that is nearest to a fraction of units; `None` if that is infinite.
fn nearest(numerator: &BigUint, denominator: &BigUint) -> Option<BigUint> {
    let lost_bits = (numerator / denominator).bits().saturating_sub(SIGNIFICANT_BITS);
    let units = rounded_quotient(numerator, &(denominator << lost_bits)) << lost_bits;
    (units.bits() <= BITS_MAX).then_some(units)
}

/// Rounds to the nearest integer, and a half to the even one.
fn rounded_quotient(numerator: &BigUint, denominator: &BigUint) -> BigUint {
    let quotient = numerator / denominator;
    let twice_remainder = (numerator - &quotient * denominator) << 1_u8;
    let rounds_up = twice_remainder > *denominator || (twice_remainder == *denominator && quotient.bit(0));
    quotient + u8::from(rounds_up)
}
