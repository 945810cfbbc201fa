//! Settings for notifications. Chat services treat the webhook URL as a credential, so it
//! is read from a file.

use std::path::PathBuf;

use serde_json::{Value, json};

use super::issuer::{console_url, reject_without};
use super::options::RawOptions;
use super::security::file;
use super::{SettingsError, optional};

/// A group of events that the webhook can receive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WebhookEvents {
    Proposals,
    Bypasses,
    Policies,
    Secrets,
    Rollouts,
    Production,
    Protected,
}

impl WebhookEvents {
    const NAMES: [(Self, &str); 7] = [
        (Self::Proposals, "proposals"),
        (Self::Bypasses, "bypasses"),
        (Self::Policies, "policies"),
        (Self::Secrets, "secrets"),
        (Self::Rollouts, "rollouts"),
        (Self::Production, "production"),
        (Self::Protected, "protected"),
    ];

    pub(super) fn interpret(raw: &RawOptions) -> Result<Option<Vec<Self>>, SettingsError> {
        let parse = |text: &str| {
            let find = |name: &str| Self::NAMES.into_iter().find(|known| known.1 == name.trim());
            let events = text.split(',').map(|name| find(name).map(|known| known.0).ok_or(name));
            events.collect::<Result<_, _>>().map_err(|name| {
                let names = Self::NAMES.map(|known| known.1).join(", ");
                format!("unknown event group {name:?}; expected one of: {names}")
            })
        };
        if raw.webhook_url_file.is_none() {
            reject_without("--webhook-url-file", [&raw.webhook_events])?;
        }
        optional(&raw.webhook_events, parse)
    }

    /// Returns the setting as a configuration file value.
    pub(super) fn field(events: Option<&[Self]>) -> Value {
        json!(events.map(|events| {
            let selected = Self::NAMES.iter().filter(|known| events.contains(&known.0));
            selected.map(|known| known.1).collect::<Vec<_>>().join(",")
        }))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebhookSettings {
    pub url_file: PathBuf,
    pub secret_file: PathBuf,
    /// The CA bundle for verifying the receiver. If `None`, the system roots are used.
    pub ca: Option<PathBuf>,
    /// If `None`, notifications have no link.
    pub console_url: Option<String>,
}

impl WebhookSettings {
    pub(super) fn interpret(raw: &RawOptions) -> Result<Option<Self>, SettingsError> {
        let Some(url_file) = optional(&raw.webhook_url_file, file)? else {
            let others = [&raw.webhook_secret_file, &raw.webhook_ca];
            return reject_without("--webhook-url-file", others).map(|()| None);
        };
        let Some(secret_file) = optional(&raw.webhook_secret_file, file)? else {
            return reject_without("--webhook-secret-file", [&raw.webhook_url_file]).map(|()| None);
        };
        Ok(Some(Self {
            url_file,
            secret_file,
            ca: optional(&raw.webhook_ca, file)?,
            console_url: optional(&raw.console_url, console_url)?,
        }))
    }

    /// Returns the settings as configuration file fields.
    pub(super) fn fields(webhook: Option<&Self>) -> [(&'static str, Value); 3] {
        [
            ("webhook-url-file", json!(webhook.map(|webhook| &webhook.url_file))),
            ("webhook-secret-file", json!(webhook.map(|webhook| &webhook.secret_file))),
            ("webhook-ca", json!(webhook.map(|webhook| &webhook.ca))),
        ]
    }
}
