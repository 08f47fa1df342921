//! Formats a timestamp of the store, in nanoseconds since 1970, as RFC 3339 text in UTC.
//!
//! The date is computed with Howard Hinnant's `civil_from_days` ("chrono-compatible low-level date
//! algorithms"). It splits time into *eras* of 400 years, which all have the same number of days. It also
//! lets years begin in March, so that a leap day is the last day of its year and moves no month.

use pentad_engine::Timestamp;

const NANOSECONDS_PER_SECOND: u64 = 1_000_000_000;
const SECONDS_PER_DAY: u64 = 86_400;
const DAYS_PER_ERA: u64 = 146_097;
/// The days from 0000-03-01 to 1970-01-01.
const DAYS_BEFORE_1970: u64 = 719_468;

/// For example `2026-11-21T04:00:00.123456789Z`. The last possible time is in the year 2554.
pub(crate) fn rfc3339(time: Timestamp) -> String {
    let Timestamp(nanoseconds_since_1970) = time;
    let seconds_since_1970 = nanoseconds_since_1970 / NANOSECONDS_PER_SECOND;
    let (year, month, day) = civil_date(seconds_since_1970 / SECONDS_PER_DAY);

    let second_of_day = seconds_since_1970 % SECONDS_PER_DAY;
    let hour = second_of_day / 3_600;
    let minute = second_of_day / 60 % 60;
    let second = second_of_day % 60;
    let nanosecond = nanoseconds_since_1970 % NANOSECONDS_PER_SECOND;
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{nanosecond:09}Z")
}

/// Year, month (1 to 12) and day (1 to 31) of a day counted from 1970-01-01.
fn civil_date(days_since_1970: u64) -> (u64, u64, u64) {
    let days = days_since_1970 + DAYS_BEFORE_1970;
    let era = days / DAYS_PER_ERA;
    let day_of_era = days % DAYS_PER_ERA;

    // Without its leap days, every year has 365 days. There is a leap day after four years (1,460 days), but
    // not at the end of a century (36,524 days), unless that century ends the era (day 146,096).
    let leap_days = day_of_era / 1_460 - day_of_era / 36_524 + day_of_era / 146_096;
    let year_of_era = (day_of_era - leap_days) / 365;
    let days_before_year = 365 * year_of_era + year_of_era / 4 - year_of_era / 100;
    let day_of_year = day_of_era - days_before_year;

    // From March on, the lengths of the months repeat: 31, 30, 31, 30, 31, or 153 days in 5 months. The
    // added 2 makes the division round at the right days. March is month 0.
    let month_from_march = (5 * day_of_year + 2) / 153;
    let days_before_month = (153 * month_from_march + 2) / 5;
    let day = day_of_year - days_before_month + 1;

    // January and February, the months 10 and 11, belong to the next year of the calendar.
    let year_from_march = era * 400 + year_of_era;
    if month_from_march < 10 {
        (year_from_march, month_from_march + 3, day)
    } else {
        (year_from_march + 1, month_from_march - 9, day)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_instants_are_written_as_known() {
        assert_eq!(rfc3339(Timestamp(0)), "1970-01-01T00:00:00.000000000Z");
        assert_eq!(
            rfc3339(Timestamp(951_782_400 * NANOSECONDS_PER_SECOND)),
            "2000-02-29T00:00:00.000000000Z"
        );
        assert_eq!(
            rfc3339(Timestamp(1_000_000_000 * NANOSECONDS_PER_SECOND + 5)),
            "2001-09-09T01:46:40.000000005Z"
        );
        assert_eq!(
            rfc3339(Timestamp(4_107_542_399 * NANOSECONDS_PER_SECOND)),
            "2100-02-28T23:59:59.000000000Z"
        );
        assert_eq!(rfc3339(Timestamp(u64::MAX)), "2554-07-21T23:34:33.709551615Z");
    }

    #[test]
    fn every_day_for_six_centuries_follows_the_one_before() {
        let mut expected = (1970, 1, 1);
        for day in 0..220_000 {
            assert_eq!(civil_date(day), expected, "day {day}");

            // The next date, by the ordinary rules of the calendar.
            let (year, month, day_of_month) = expected;
            let is_leap_year = year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
            let days_in_month = match month {
                2 => 28 + u64::from(is_leap_year),
                4 | 6 | 9 | 11 => 30,
                _ => 31,
            };
            expected = match (month, day_of_month) {
                (12, 31) => (year + 1, 1, 1),
                (_, last) if last == days_in_month => (year, month + 1, 1),
                _ => (year, month, day_of_month + 1),
            };
        }
    }
}
