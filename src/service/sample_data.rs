//! Sample data for `dev --demo` and for the console's "Load sample data" button.
//!
//! The data is written through the normal service calls, so it is validated, versioned and audited
//! like any other data. Loading never changes a namespace that a user has written to. If an earlier
//! load was interrupted, the next load writes only what is missing.

use std::fmt;
use std::sync::atomic::Ordering;
use std::time::Duration;

use llm_config_domain::search::Search;
use llm_config_domain::{Details, Entry};
use llm_config_values::schemas::{MODEL, any_prompt};
use serde_json::{Value, json};

use crate::access::Caller;
use crate::error::{Result, ServiceError};
use crate::{
    Context, ListSchemasRequest, ProposeRequest, PutSchemaRequest, Service, SetRequest, Target,
    TxnOpRequest,
};

pub const NAMESPACE: &str = "shop/assistant";
/// The prompt that has two versions. The quickstart changes it, so it has no rollout or proposal.
pub const PROMPT_KEY: &str = "prompt/support";
/// The author of every sample write. All other writes to a `dev` cluster are anonymous, so the
/// author distinguishes sample data from a user's data.
const AUTHOR: &str = "demo";
/// More entries than the sample data has, so a full page always includes one of the user's entries.
const SEARCH_LIMIT: usize = 100;
const RETRIES: u32 = 5;
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Serializes loads, such as those from a double click. All `dev` nodes share one process.
static LOADING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// The result of [`Service::load_sample_data`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Loaded,
    AlreadyLoaded,
    /// The namespace contains only a user's own data.
    NamespaceInUse,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Loaded => write!(f, "Loaded sample data into {NAMESPACE}."),
            Self::AlreadyLoaded => {
                write!(f, "Sample data was already loaded into {NAMESPACE}; nothing was changed.")
            }
            Self::NamespaceInUse => write!(
                f,
                "Sample data was not loaded, because {NAMESPACE} contains your own data. To load \
                 it, run `dev --demo` with a different --data-dir."
            ),
        }
    }
}

/// What the sample namespace already contains.
struct Existing {
    entries: Vec<Entry>,
    schema_keys: Vec<String>,
    /// Set if nothing may be written.
    outcome: Option<Outcome>,
}

impl Service {
    /// Allows [`Self::load_sample_data`]. Call this before building the console's router.
    pub fn enable_sample_data(&self) {
        self.inner.sample_data.store(true, Ordering::Relaxed);
    }

    pub fn sample_data_enabled(&self) -> bool {
        self.inner.sample_data.load(Ordering::Relaxed)
    }

    /// Loads the sample data with the permissions of `caller`. An election only delays the load.
    pub async fn load_sample_data(&self, caller: &Caller) -> Result<Outcome> {
        if !self.sample_data_enabled() {
            let what = "sample data is only available in `llm-config-manager dev`".to_owned();
            return Err(ServiceError::NotFound { what, revision: None });
        }
        let _loading = LOADING.lock().await;
        let mut caller = caller.clone();
        caller.name = AUTHOR.into();
        if let Some(outcome) = retry(|| self.existing_samples(&caller)).await?.outcome {
            return Ok(outcome);
        }
        retry(|| self.write_missing_samples(&caller)).await?;
        Ok(Outcome::Loaded)
    }

    async fn existing_samples(&self, caller: &Caller) -> Result<Existing> {
        let context = || self.context(caller.clone(), None);
        self.catch_up(context().deadline).await?;
        let entries = self.entries_in_sample_namespace(&context()).await?;
        let request = ListSchemasRequest { namespace: NAMESPACE.into(), ..Default::default() };
        let schemas = self.schemas(&context(), request).await?.items;

        let has_proposal =
            entries.iter().any(|entry| entry.address.namespace.as_str() != NAMESPACE);
        let mut authors = entries.iter().map(|entry| &entry.updated_by).collect::<Vec<_>>();
        authors.extend(schemas.iter().map(|schema| &schema.updated_by));
        let mut outcome = None;
        // The proposal is the last write, so it marks a complete load.
        if has_proposal || authors.iter().any(|author| *author != AUTHOR) {
            let has_samples = authors.iter().any(|author| *author == AUTHOR);
            outcome =
                Some(if has_samples { Outcome::AlreadyLoaded } else { Outcome::NamespaceInUse });
        }
        let schema_keys = schemas.iter().map(|schema| schema.key.as_str().to_owned()).collect();
        Ok(Existing { entries, schema_keys, outcome })
    }

    /// Reads before it writes, so it can be repeated after a write with an unknown outcome.
    async fn write_missing_samples(&self, caller: &Caller) -> Result<()> {
        let Existing { entries, schema_keys, outcome } = self.existing_samples(caller).await?;
        if outcome.is_some() {
            return Ok(());
        }
        // Each call gets its own deadline.
        let context = || self.context(caller.clone(), None);
        for (key, schema) in [("model/*", MODEL.to_owned()), ("prompt/*", any_prompt())] {
            if schema_keys.iter().all(|stored| stored != key) {
                let request = PutSchemaRequest {
                    namespace: NAMESPACE.into(),
                    key: key.into(),
                    schema: schema.into(),
                    comment: "Add the built-in schema".into(),
                    expected_version: Some(0),
                    idempotency_key: None,
                };
                self.put_schema(&context(), request).await?;
            }
        }
        for write in writes() {
            let is_written = entries.iter().any(|entry| {
                entry.address.key.as_str() == write.target.key
                    && Some(entry.version) > write.expected_version
            });
            if !is_written {
                self.set(&context(), write).await?;
            }
            // The next write may refer to this one, and a follower validates against its own state.
            self.catch_up(context().deadline).await?;
        }
        self.propose_change(&context(), proposal()).await?;
        self.catch_up(context().deadline).await?;
        Ok(())
    }

    /// Returns the entries and proposals in all environments. It includes tombstones, so that
    /// loading doesn't restore what a user has deleted.
    async fn entries_in_sample_namespace(&self, context: &Context) -> Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for namespace in [NAMESPACE.to_owned(), format!("{NAMESPACE}/.changes")] {
            for deleted in [false, true] {
                let namespace_prefix = namespace.clone();
                let search =
                    Search { namespace_prefix, deleted, limit: SEARCH_LIMIT, ..Search::default() };
                let found = self.search(context, search, "").await?.entries.into_iter();
                entries.extend(found.filter(|entry| entry.address.namespace.as_str() == namespace));
            }
        }
        Ok(entries)
    }
}

/// Repeats an idempotent step after a transient error.
async fn retry<T, F: Future<Output = Result<T>>>(step: impl Fn() -> F) -> Result<T> {
    for _ in 0..RETRIES {
        match step().await {
            Err(error) if error.retryable() => {}
            Err(ServiceError::OutcomeUnknown { .. }) => {}
            result => return result,
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    step().await
}

/// Builds the write that creates `version` of an entry. It fails if the entry has changed.
fn write(key: &str, version: u64, value: &Value, description: &str, comment: &str) -> SetRequest {
    SetRequest {
        target: Target { namespace: NAMESPACE.into(), key: key.into(), ..Target::default() },
        value: value.to_string().into(),
        details: Details { description: description.into(), tags: Vec::new() },
        comment: comment.into(),
        expected_version: Some(version - 1),
        ..SetRequest::default()
    }
}

/// Returns the writes in order. A prompt follows the model that it refers to.
fn writes() -> Vec<SetRequest> {
    const SUPPORT: &str = "Replies to customers in the support chat.";
    let api_key = json!("sk-demo-not-a-real-key");
    let rollout = json!({
        "value": summary_prompt("small"),
        "from": 1,
        "share": 10,
        "steps": [10, 50, 100],
        "every": 86_400,
    });
    vec![
        SetRequest {
            secret: Some(true),
            ..write("openai-api-key", 1, &api_key, "A sample provider key.", "Add the OpenAI key")
        },
        chat_model(1, 600, "Add the default model"),
        write(
            "model/small",
            1,
            &model("openai/gpt-4o-mini", 3_000),
            "A cheaper model for simple tasks.",
            "Add a cheaper model",
        ),
        write(
            "prompt/summary",
            1,
            &summary_prompt("chat"),
            "Summarizes a finished conversation.",
            "Add the summary prompt",
        ),
        write(PROMPT_KEY, 1, &support_prompt("brief", 14, 0.7), SUPPORT, "Add the support prompt"),
        write(
            PROMPT_KEY,
            2,
            &support_prompt("friendly", 30, 0.2),
            SUPPORT,
            "Extend refunds to 30 days",
        ),
        write("rollout/prompt/summary", 1, &rollout, "", "Try the cheaper model for summaries"),
    ]
}

fn proposal() -> ProposeRequest {
    ProposeRequest {
        namespace: NAMESPACE.into(),
        comment: "Raise the rate limit for the holiday sale".into(),
        operations: vec![TxnOpRequest::Set(chat_model(2, 1_200, ""))],
        ..ProposeRequest::default()
    }
}

fn chat_model(version: u64, rpm: u64, comment: &str) -> SetRequest {
    write("model/chat", version, &model("openai/gpt-4o", rpm), "The default model.", comment)
}

fn model(name: &str, rpm: u64) -> Value {
    json!([{"litellm_params": {"model": name, "api_key": "os.environ/OPENAI_API_KEY", "rpm": rpm}}])
}

fn support_prompt(tone: &str, refund_days: u32, temperature: f64) -> Value {
    let system = format!(
        "You are the support assistant for {{{{shop}}}}. Be {tone}.\n\
         Look up the order before you reply, and never invent an order number.\n\
         Offer a refund within {refund_days} days of delivery."
    );
    let look_up_order = json!({
        "name": "look_up_order",
        "description": "Returns the status and delivery date of an order.",
        "parameters": {
            "type": "object",
            "properties": {"order_id": {"type": "string"}},
            "required": ["order_id"],
        },
    });
    json!({
        "model": "chat",
        "messages": [
            {"role": "system", "content": system},
            {"role": "user", "content": "{{question}}"},
        ],
        "variables": {"shop": "The name of the shop.", "question": "The customer's question."},
        "params": {
            "temperature": temperature,
            "tools": [{"type": "function", "function": look_up_order}],
        },
    })
}

fn summary_prompt(model: &str) -> Value {
    json!({
        "model": model,
        "messages": [
            {"role": "system", "content": "Summarize this support conversation in two sentences."},
            {"role": "user", "content": "{{conversation}}"},
        ],
        "variables": {"conversation": "The transcript of the conversation."},
    })
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn retries_only_transient_errors() {
        let unknown = ServiceError::OutcomeUnknown { reason: String::new(), idempotent: false };
        let results =
            [Err(ServiceError::NoLeader), Err(unknown), Ok(()), Err(ServiceError::conflict(1))];
        let results = RefCell::new(results.into_iter());
        let step = || ready(results.borrow_mut().next().unwrap());
        assert_eq!(retry(step).await, Ok(()));
        assert_eq!(retry(step).await, Err(ServiceError::conflict(1)));
    }
}
