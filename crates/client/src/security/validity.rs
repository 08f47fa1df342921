//! Reads the expiry and the common name of an X.509 certificate. The TLS library exposes neither.
//!
//! The structure is that of RFC 5280, section 4.1, in DER: a certificate is a sequence whose first element is
//! a sequence of an optional version, serial number, algorithm, issuer, and then the validity, which has two
//! times. The subject follows.

const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const UTF8_STRING: u8 = 0x0c;
const PRINTABLE_STRING: u8 = 0x13;
/// The object identifier 2.5.4.3, with its tag and length.
const COMMON_NAME: &[u8] = &[0x06, 3, 0x55, 4, 3];
const VERSION: u8 = 0xa0;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;

const SECONDS_PER_DAY: u64 = 86_400;
const DAYS_PER_ERA: u64 = 146_097;
/// Days from 0000-03-01 to 1970-01-01.
const DAYS_BEFORE_1970: u64 = 719_468;

/// The expiry of the certificate in `der`, in seconds since 1970-01-01 UTC. `None` if `der` is not a
/// certificate.
pub fn not_after(der: &[u8]) -> Option<u64> {
    let (validity, _) = validity_and_rest(der)?;
    let end = skip(validity)?;
    match end.first()? {
        &UTC_TIME => {
            let (text, _) = take(end, UTC_TIME)?;
            let (year, rest) = text.split_at_checked(2)?;
            let year = number(year)?;
            seconds(if year < 50 { 2_000 + year } else { 1_900 + year }, rest)
        }
        _ => {
            let (text, _) = take(end, GENERALIZED_TIME)?;
            let (year, rest) = text.split_at_checked(4)?;
            seconds(number(year)?, rest)
        }
    }
}

/// The common name of the subject; `None` unless there is exactly one.
pub(super) fn common_name(der: &[u8]) -> Option<&str> {
    let (mut subject, _) = take(validity_and_rest(der)?.1, SEQUENCE)?;
    let mut names = Vec::new();
    while let Some((mut attributes, rest)) = take(subject, SET) {
        while let Some((attribute, rest)) = take(attributes, SEQUENCE) {
            names.extend(attribute.strip_prefix(COMMON_NAME));
            attributes = rest;
        }
        subject = rest;
    }
    let [name] = names[..] else { return None };
    str::from_utf8(take(name, UTF8_STRING).or_else(|| take(name, PRINTABLE_STRING))?.0).ok()
}

fn validity_and_rest(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let (certificate, _) = take(der, SEQUENCE)?;
    let (mut fields, _) = take(certificate, SEQUENCE)?;
    if fields.first() == Some(&VERSION) {
        fields = skip(fields)?;
    }
    for _serial_algorithm_issuer in 0..3 {
        fields = skip(fields)?;
    }
    take(fields, SEQUENCE)
}

/// The day of a time in seconds since 1970, for example `2027-12-18`.
///
/// Source: Howard Hinnant's `civil_from_days`.
pub fn date(seconds: u64) -> String {
    let days = seconds / SECONDS_PER_DAY + DAYS_BEFORE_1970;
    let (era, day_of_era) = (days / DAYS_PER_ERA, days % DAYS_PER_ERA);
    let year_of_era = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let month_from_march = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * month_from_march + 2) / 5 + 1;
    let month = if month_from_march < 10 { month_from_march + 3 } else { month_from_march - 9 };
    format!("{:04}-{month:02}-{day:02}", era * 400 + year_of_era + u64::from(month <= 2))
}

/// Seconds since 1970 of a year and the rest of the time, `MMDDHHMMSSZ`.
fn seconds(year: u64, rest: &[u8]) -> Option<u64> {
    let at = |from: usize| number(rest.get(from..from + 2)?);
    let (month, day) = (at(0)?, at(2)?);
    if !(1..=12).contains(&month) || !(1..=31).contains(&day) || year < 1_970 {
        return None;
    }
    // Howard Hinnant's `days_from_civil`, in which years begin in March.
    let year = year - u64::from(month <= 2);
    let (era, year_of_era) = (year / 400, year % 400);
    let month_from_march = (month + 9) % 12;
    let day_of_year = (153 * month_from_march + 2) / 5 + day - 1;
    let day_of_era = year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year;
    let days = (era * DAYS_PER_ERA + day_of_era).checked_sub(DAYS_BEFORE_1970)?;
    Some(days * SECONDS_PER_DAY + at(4)? * 3_600 + at(6)? * 60 + at(8)?)
}

fn number(digits: &[u8]) -> Option<u64> {
    digits.iter().try_fold(0, |number: u64, digit| {
        digit.is_ascii_digit().then(|| number * 10 + u64::from(digit - b'0'))
    })
}

/// Splits off the first element of `der`, which must have `tag`. Returns its contents and the remaining
/// bytes.
fn take(der: &[u8], tag: u8) -> Option<(&[u8], &[u8])> {
    let (&found, rest) = der.split_first()?;
    let (&first, rest) = rest.split_first()?;
    let (length, rest) = if first < 0x80 {
        (usize::from(first), rest)
    } else {
        // Lengths of certificates fit into three bytes.
        let (bytes, rest) = rest.split_at_checked(usize::from(first & 0x7f).min(4))?;
        let length = bytes.iter().fold(0, |length: u64, byte| length << 8 | u64::from(*byte));
        (usize::try_from(length).ok()?, rest)
    };
    (found == tag).then(|| rest.split_at_checked(length))?
}

fn skip(der: &[u8]) -> Option<&[u8]> {
    take(der, *der.first()?).map(|(_, rest)| rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn element(tag: u8, contents: &[u8]) -> Vec<u8> {
        let length = u16::try_from(contents.len()).unwrap().to_be_bytes();
        [&[tag, 0x82, length[0], length[1]], contents].concat()
    }

    fn certificate(end: &[u8]) -> Vec<u8> {
        let start = element(UTC_TIME, b"260101000000Z");
        let validity = element(SEQUENCE, &[&start, end].concat());
        let fields = [
            element(VERSION, &[2, 1, 2]),
            element(2, &[7; 20]),
            element(SEQUENCE, b""),
            element(SEQUENCE, b""),
            validity,
            element(SEQUENCE, b"subject"),
        ];
        element(SEQUENCE, &element(SEQUENCE, &fields.concat()))
    }

    #[test]
    fn the_end_of_a_certificate_is_read_in_both_forms() {
        let utc = certificate(&element(UTC_TIME, b"271218093001Z"));
        assert_eq!(not_after(&utc), Some(1_829_122_201));
        assert_eq!(date(1_829_122_201), "2027-12-18");
        let later = certificate(&element(GENERALIZED_TIME, b"20560229000000Z"));
        assert_eq!(not_after(&later).map(date).as_deref(), Some("2056-02-29"));
    }

    #[test]
    fn f24_no_cut_certificate_is_read_beyond_its_end() {
        let whole = certificate(&element(UTC_TIME, b"271218093001Z"));
        for cut in 0..whole.len() {
            assert_eq!(not_after(&whole[..cut]), None, "{cut}");
        }
        for at in 0..whole.len() {
            let mut changed = whole.clone();
            changed[at] = 0xff;
            // The result does not matter, as long as there is no panic.
            let _read = not_after(&changed);
        }
    }

    #[test]
    fn known_days_are_written_as_known() {
        assert_eq!([0, 951_782_400, 4_107_542_399].map(date), ["1970-01-01", "2000-02-29", "2100-02-28"]);
    }
}
