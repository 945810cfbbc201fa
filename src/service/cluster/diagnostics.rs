//! Reports this node's options, metrics and recent log, and turns on debug logging.

use std::time::Duration;

use llm_config_domain::{Action, Need};
use llm_config_proto::v1;

use crate::error::{Result, ServiceError};
use crate::{Context, Service};

const DEBUG_SECONDS_MAX: u64 = 3_600;

/// Access to the log of the process, which the server owns.
#[derive(Clone, Copy)]
pub struct Logs {
    pub recent: fn() -> Vec<String>,
    pub debug_for: fn(Duration),
}

impl Service {
    /// Enables [`Self::diagnostics`] and [`Self::set_debug_logging`].
    pub fn enable_diagnostics(&self, options: String, logs: Logs) {
        self.inner.diagnostics.get_or_init(|| (options, logs));
    }

    pub fn set_slowness(&self, problems: Vec<String>) {
        *self.inner.slowness.lock() = problems;
    }

    /// Describes each resource that makes this node slow: its CPU, its disk or its network.
    pub fn slowness(&self) -> Vec<String> {
        self.inner.slowness.lock().clone()
    }

    pub async fn diagnostics(&self, context: &Context) -> Result<v1::Diagnostics> {
        let work = async {
            let (options, logs) = self.authorize_diagnostics(context).await?.clone();
            let service = self.clone();
            let collect = move || {
                Ok(v1::Diagnostics {
                    node_id: service.replica().node_id(),
                    revision: service.replica().applied_revision(),
                    options: redact_urls(&options),
                    metrics: service.metrics().render().map_err(internal)?,
                    log: (logs.recent)().iter().map(|line| redact_urls(line) + "\n").collect(),
                })
            };
            tokio::task::spawn_blocking(collect).await.map_err(internal)?
        };
        self.counted(context, "cluster", work).await
    }

    pub async fn set_debug_logging(&self, context: &Context, seconds: u64) -> Result<()> {
        let work = async {
            let (_, logs) = self.authorize_diagnostics(context).await?;
            if seconds > DEBUG_SECONDS_MAX {
                let reason = format!("must be at most {DEBUG_SECONDS_MAX}");
                return Err(ServiceError::invalid("seconds", reason));
            }
            (logs.debug_for)(Duration::from_secs(seconds));
            if seconds > 0 {
                // An audit record would need a quorum.
                tracing::info!(by = %context.caller.name, seconds, "turned on debug logging");
            }
            Ok(())
        };
        self.counted(context, "cluster", work).await
    }

    async fn authorize_diagnostics(&self, context: &Context) -> Result<&(String, Logs)> {
        self.authorize(context, &[Need::Everywhere(Action::Cluster)]).await?;
        self.inner.diagnostics.get().ok_or_else(ServiceError::starting)
    }
}

fn internal(error: impl ToString) -> ServiceError {
    ServiceError::internal(error.to_string())
}

/// Hides the user information and the query of each URL. An issuer's URL can have a credential there.
fn redact_urls(text: &str) -> String {
    let redact = |word: &str| {
        let Some((scheme, rest)) = word.split_once("://") else { return word.to_owned() };
        let end = rest.trim_end_matches(['"', '\'', ',', ';', ')', ' ', '\n']).len();
        let (rest, suffix) = rest.split_at(end);
        let (rest, query) =
            rest.split_once('?').map_or((rest, ""), |(rest, _)| (rest, "?REDACTED"));
        let (user, rest) =
            rest.rsplit_once('@').map_or(("", rest), |(_, rest)| ("REDACTED@", rest));
        format!("{scheme}://{user}{rest}{query}{suffix}")
    };
    text.split_inclusive([' ', '\n']).map(redact).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redacts_credentials_in_urls() {
        assert_eq!(
            redact_urls(
                "jwt-keys: \"https://ann:hunter2@sso/keys?token=abc\"\njoin: http://a:1,http://b:2\n"
            ),
            "jwt-keys: \"https://REDACTED@sso/keys?REDACTED\"\njoin: http://a:1,http://b:2\n"
        );
        assert_eq!(redact_urls("by=ann@example.com why?"), "by=ann@example.com why?");
    }
}
