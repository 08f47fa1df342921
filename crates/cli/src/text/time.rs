//! Formats a timestamp of the store, in nanoseconds since 1970, as RFC 3339 text in UTC.

use std::time::Duration;

use chrono::{DateTime, SecondsFormat};
use pentad_engine::Timestamp;

/// For example `2026-11-21T04:00:00.123456789Z`. The last possible time is in the year 2554.
pub(crate) fn rfc3339(time: Timestamp) -> String {
    (DateTime::UNIX_EPOCH + Duration::from_nanos(time.0)).to_rfc3339_opts(SecondsFormat::Nanos, true)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NANOSECONDS_PER_SECOND: u64 = 1_000_000_000;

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
}
