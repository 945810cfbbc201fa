//! Settings for the backups that the leader uploads.

use std::time::Duration;

use llm_config_domain::backups::is_s3_name;
use serde_json::{Value, json};

use super::issuer::reject_without;
use super::options::RawOptions;
use super::{SettingsError, optional, parse};

const INTERVAL_DEFAULT: Duration = Duration::from_secs(120);
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(12 * 3_600);
const KEEP_DAYS_DEFAULT: usize = 30;
const KEEP_DAYS_MAX: u64 = 36_500;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffSiteSettings {
    /// The destination, as `s3://BUCKET/PREFIX`.
    pub location: String,
    pub interval: Duration,
    /// If `None`, backups are never deleted.
    pub keep_days: Option<usize>,
}

impl OffSiteSettings {
    /// Returns whether the interval is short enough for a five-minute recovery point.
    pub fn is_frequent(&self) -> bool {
        self.interval <= INTERVAL_DEFAULT
    }

    pub(super) fn interpret(raw: &RawOptions) -> Result<Option<Self>, SettingsError> {
        let Some(location) = optional(&raw.off_site_location, off_site_location)? else {
            let others = [&raw.off_site_interval, &raw.off_site_keep_days];
            return reject_without("--off-site-location", others).map(|()| None);
        };
        let interval = |text: &str| parse::duration(text, INTERVAL_MIN, INTERVAL_MAX);
        Ok(Some(Self {
            location,
            interval: optional(&raw.off_site_interval, interval)?.unwrap_or(INTERVAL_DEFAULT),
            keep_days: optional(&raw.off_site_keep_days, keep_days)?
                .unwrap_or(Some(KEEP_DAYS_DEFAULT)),
        }))
    }

    /// Returns the settings as configuration file fields.
    pub(super) fn fields(settings: Option<&Self>) -> [(&'static str, Value); 3] {
        let interval = |settings: &Self| format!("{}ms", settings.interval.as_millis());
        let keep_days = |settings: &Self| settings.keep_days.map_or(json!("off"), Value::from);
        [
            ("off-site-location", json!(settings.map(|settings| &settings.location))),
            ("off-site-interval", json!(settings.map(interval))),
            ("off-site-keep-days", json!(settings.map(keep_days))),
        ]
    }
}

/// Parses `s3://BUCKET/PREFIX`. A directory is rejected, because a node can't tell whether it is
/// off-site, or whether the next leader has the same one.
pub fn off_site_location(text: &str) -> Result<String, String> {
    let location = text.trim_start().trim_end_matches(|c: char| c == '/' || c.is_whitespace());
    let mut segments = location.strip_prefix("s3://").unwrap_or_default().split('/');
    let bucket = segments.next().unwrap_or_default();
    let is_prefix = segments
        .all(|segment| !matches!(segment, "" | "." | "..") && !segment.contains(char::is_control));
    if !is_s3_name(bucket) || !is_prefix {
        return Err("expected s3://BUCKET/PREFIX; set the server's URL in AWS_ENDPOINT_URL, and the credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".to_owned());
    }
    Ok(location.to_owned())
}

fn keep_days(text: &str) -> Result<Option<usize>, String> {
    // YAML tools rewrite `off` as `false`.
    if matches!(text, "off" | "false") {
        return Ok(None);
    }
    let days = parse::number(text, 1, KEEP_DAYS_MAX)
        .map_err(|reason| format!("{reason}, or `off` to never delete backups"))?;
    Ok(Some(usize::try_from(days).unwrap_or(usize::MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_s3_locations() {
        assert_eq!(
            off_site_location("s3://backups/eu/production/\n").unwrap(),
            "s3://backups/eu/production"
        );
        assert_eq!(off_site_location("s3://backups").unwrap(), "s3://backups");
        for bad in
            ["/mnt/remote", "s3://", "s3://key:secret@b", "https://b/p", "s3://b//p", "s3://b/.."]
        {
            assert!(off_site_location(bad).is_err(), "{bad}");
        }
    }
}
