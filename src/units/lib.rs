//! Durations and sizes as users type them, in server options, CLI options and console forms.

use std::time::Duration;

use bytesize::{ByteSize, ParseOptions, UnitSystem};
use jiff::SpanRelativeTo;
use jiff::fmt::friendly::SpanParser;

/// Parses a duration such as `500ms`, `1h30m` or `90d`. A day has 24 hours. Returns `None` for a
/// number without a unit, a negative duration, months and years.
#[must_use]
pub fn parse_duration(text: &str) -> Option<Duration> {
    // The library reads `14:30:00` as a duration and `1,500s` as 1.5 seconds. A user can mean a time
    // of day and 1500 seconds.
    if text.contains([':', ',']) {
        return None;
    }
    let span = SpanParser::new().parse_span(text.trim()).ok()?;
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()
}

/// Parses a duration that is a positive, whole number of seconds.
#[must_use]
pub fn parse_seconds(text: &str) -> Option<u64> {
    let duration = parse_duration(text)?;
    let is_whole = duration.subsec_nanos() == 0;
    (is_whole && !duration.is_zero()).then_some(duration.as_secs())
}

/// Parses a number of bytes, or a size such as `512MiB`. `K`, `M` and `G` are binary units, and `KB`,
/// `MB` and `GB` are decimal units.
#[must_use]
pub fn parse_size(text: &str) -> Option<u64> {
    let size = ParseOptions::default().short_units(UnitSystem::Iec).parse(text).ok()?;
    // The library saturates on overflow.
    (size.as_u64() < u64::MAX).then_some(size.as_u64())
}

/// Formats a size, such as `1.5 GiB`.
#[must_use]
pub fn format_size(bytes: u64) -> String {
    ByteSize(bytes).display().iec().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_durations() {
        for (text, milliseconds) in [
            ("500ms", 500),
            ("0s", 0),
            ("007s", 7_000),
            ("5 s", 5_000),
            ("90m", 5_400_000),
            ("1h30m", 5_400_000),
            ("1 h 30 min", 5_400_000),
            ("1.5h", 5_400_000),
            ("1d1h", 90_000_000),
            ("400d", 400 * 86_400_000),
            ("2w", 14 * 86_400_000),
        ] {
            assert_eq!(parse_duration(text), Some(Duration::from_millis(milliseconds)), "{text}");
        }
        for text in ["", "d", "5", "-1h", "1h ago", "1mo", "1y", "1M", "14:30:00", "1,500s"] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
        assert_eq!(parse_duration("99999999999999999999s"), None);
    }

    #[test]
    fn seconds_are_never_rounded() {
        assert_eq!(parse_seconds("1m30s"), Some(90));
        assert_eq!(["0h", "1500ms", "0.5s"].map(parse_seconds), [None; 3]);
    }

    #[test]
    fn parses_sizes() {
        for (text, bytes) in [
            ("1000", 1_000),
            ("64K", 64 << 10),
            ("512MiB", 512 << 20),
            ("512 MiB", 512 << 20),
            ("8G", 8 << 30),
            ("8Gi", 8 << 30),
            ("1.5GiB", 3 << 29),
            ("5MB", 5_000_000),
        ] {
            assert_eq!(parse_size(text), Some(bytes), "{text}");
        }
        for text in ["", "MiB", "-1", "1,5G", "5 apples", "99999999999999999999", "99999999999G"] {
            assert_eq!(parse_size(text), None, "{text}");
        }
    }

    #[test]
    fn formats_sizes() {
        assert_eq!(
            [0, 1_023, 1_024, 3 << 29].map(format_size),
            ["0 B", "1023 B", "1.0 KiB", "1.5 GiB"]
        );
    }
}
