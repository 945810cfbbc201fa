//! Value parsers for options that take a duration or a size.

use std::time::Duration;

use llm_config_units::{parse_duration, parse_seconds, parse_size};

const TIMEOUT_SECONDS_MAX: f64 = 86_400.0;

pub(super) fn seconds(text: &str) -> Result<Duration, String> {
    let number = text.parse().ok().or_else(|| Some(parse_duration(text)?.as_secs_f64()));
    let number = number.ok_or("expected a number of seconds, or a duration such as 5s or 500ms")?;
    if !(number > 0.0 && number <= TIMEOUT_SECONDS_MAX) {
        return Err(format!("must be greater than 0 and at most {TIMEOUT_SECONDS_MAX} seconds"));
    }
    Ok(Duration::from_secs_f64(number))
}

pub(crate) fn age(text: &str) -> Result<Duration, String> {
    let seconds = parse_seconds(text).ok_or("expected a duration such as 90d, 12h, 30m or 45s")?;
    Ok(Duration::from_secs(seconds))
}

pub(super) fn bytes(text: &str) -> Result<u64, String> {
    parse_size(text).ok_or("expected a number of bytes or a size such as 512MiB or 2GiB".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_can_omit_the_unit() {
        for (text, millis) in [("5", 5_000), ("0.5", 500), ("1m30s", 90_000), ("500ms", 500)] {
            assert_eq!(seconds(text), Ok(Duration::from_millis(millis)));
        }
        for text in ["", "0", "0s", "-1", "NaN", "2d"] {
            assert!(seconds(text).is_err(), "{text}");
        }
    }
}
