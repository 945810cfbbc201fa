//! What a plan reports besides its writes, and how a proposal passes that on to its reviewers.

use std::collections::BTreeSet;

use llm_config_domain::{Action, Address, Entry, Environment, Key, Namespace, Permissions};

use crate::approvals::author_plan::{AuthorPlan, StoredNotice};
use crate::approvals::stored::Change;
use crate::error::{Result, format_timestamp};

/// The number of bytes of a comment that a notice quotes.
const QUOTED_BYTES: usize = 200;
/// The kinds of notice that a proposal stores, most important first.
const STORED_KINDS: [NoticeKind; 3] =
    [NoticeKind::Conflict, NoticeKind::Warning, NoticeKind::Skipped];
/// The other topics follow from a proposal's operations.
const STORED_TOPICS: [Topic; 6] = [
    Topic::Empty,
    Topic::Incomplete,
    Topic::Override,
    Topic::Provider,
    Topic::Repeat,
    Topic::Withdrawn,
];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notice {
    pub kind: NoticeKind,
    /// `None` if the notice is about the whole plan.
    pub address: Option<Address>,
    pub path: String,
    pub message: String,
    pub new_variables: Vec<String>,
    /// Lets a program recognize the notice without reading its message.
    pub topic: Option<Topic>,
    /// The environments that the message describes, besides that of `address`. A proposal's reviewer
    /// sees its author's notice only if they can read all of them.
    pub(super) sources: Vec<Environment>,
}

/// One of several notices that a key can have about the same topic.
pub(super) struct Finding {
    pub(super) notice: Notice,
    /// The part of the message that identifies the finding. A proposal only stores its notices' text.
    pub(super) phrase: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Topic {
    Alerts,
    Credential,
    Key,
    Metadata,
    Prompt,
    /// A secret would be empty.
    Empty,
    /// The usual workflow causes the notice, so output for people leaves it out.
    Expected,
    /// An override hides the write from production or a protected environment.
    Hidden,
    /// A prompt that renders is replaced with one that can't.
    Unrenderable,
    /// A plan replaces a hotfix, or a promotion replaces another value that it didn't write.
    Override,
    /// A model would use another provider's key, or a missing one.
    Provider,
    /// A promotion replaces a value that came from its source.
    Routine,
    /// A value changes its JSON type, or a prompt loses its model or a variable.
    Type,
    /// A value returns after an undo, an abort or a rotation removed it.
    Withdrawn,
    /// A restored secret isn't checked against its schema.
    Schema,
    /// A value is stored in plaintext, although its key is a secret in another environment.
    Plaintext,
    /// A rollback finds several versions with the same value.
    Repeat,
    /// Some history was removed, so the plan may have missed a change or a conflict.
    Incomplete,
}

impl Topic {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Alerts => "alerts",
            Self::Credential => "credential",
            Self::Key => "key",
            Self::Metadata => "metadata",
            Self::Plaintext => "plaintext",
            // Clients only print the topics that they know.
            Self::Prompt | Self::Unrenderable => "prompt",
            Self::Empty => "empty",
            Self::Expected => "expected",
            Self::Hidden => "hidden",
            Self::Incomplete => "incomplete",
            Self::Override => "override",
            Self::Provider => "provider",
            Self::Repeat => "repeat",
            Self::Routine => "routine",
            Self::Schema => "schema",
            Self::Type => "type",
            Self::Withdrawn => "withdrawn",
        }
    }
}

impl std::fmt::Display for Notice {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.address.iter().try_for_each(|address| write!(f, "{}: ", address.key))?;
        f.write_str(&self.message)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoticeKind {
    Warning,
    Skipped,
    Conflict,
    Error,
}

impl NoticeKind {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Skipped => "skipped",
            Self::Conflict => "conflict",
            Self::Error => "error",
        }
    }

    pub(super) fn at(self, address: &Address, message: impl Into<String>) -> Notice {
        Notice { address: Some(address.clone()), ..self.overall(message) }
    }

    pub(super) fn overall(self, message: impl Into<String>) -> Notice {
        Notice {
            kind: self,
            address: None,
            path: String::new(),
            message: message.into(),
            new_variables: Vec::new(),
            topic: None,
            sources: Vec::new(),
        }
    }
}

impl Notice {
    pub(super) fn about(self, topic: Topic) -> Self {
        Self { topic: Some(topic), ..self }
    }

    /// Records that the message also describes `environment`.
    pub(super) fn describing(mut self, environment: Environment) -> Self {
        self.sources.push(environment);
        self
    }

    /// Returns the key and the topic, which are the same for a notice in any environment.
    pub(super) fn subject(&self) -> (Option<(Namespace, Key)>, Option<&'static str>) {
        let key = self.address.as_ref().map(|at| (at.namespace.clone(), at.key.clone()));
        (key, self.topic.map(Topic::as_str))
    }
}

/// Says who wrote a version, when and why.
pub(super) fn attribution(entry: &Entry) -> String {
    let mut facts = format!("revision {}", entry.revision);
    for (label, text) in
        [("bypass", entry.bypass().unwrap_or_default()), ("comment", &entry.comment)]
    {
        if !text.is_empty() {
            let quoted = &text[..text.floor_char_boundary(QUOTED_BYTES)];
            facts.push_str(&format!(", {label} {quoted:?}"));
        }
    }
    format!("by {} at {} ({facts})", entry.author(), format_timestamp(entry.updated_at_ms))
}

/// Converts an author's notices for a proposal. Routine conflicts are left out, because the review
/// is their confirmation, and they would bury the others.
pub(super) fn to_stored(notices: &[Notice]) -> Vec<StoredNotice> {
    let mut stored = Vec::new();
    for kind in STORED_KINDS {
        for notice in notices {
            if notice.kind == kind && notice.topic != Some(Topic::Routine) {
                let own = notice.address.as_ref().map(|address| address.environment);
                let environments = BTreeSet::from_iter(notice.sources.iter().copied().chain(own));
                stored.push(StoredNotice {
                    environments: environments.iter().map(ToString::to_string).collect(),
                    kind: kind.as_str().to_owned(),
                    key: notice.address.as_ref().map(|address| address.key.to_string()),
                    message: notice.message.clone(),
                    topic: notice.topic.map(|topic| topic.as_str().to_owned()),
                });
            }
        }
    }
    stored
}

/// Returns the notices that a proposal's author saw, and that the reader is allowed to see.
pub(super) fn from_stored(change: &Change, permissions: &Permissions) -> Result<Vec<Notice>> {
    let attached = change.proposal.attachment.as_deref().map(AuthorPlan::from_attachment);
    let attached = attached.transpose()?;
    let plan = attached.as_ref().unwrap_or(&change.proposal.plan);
    let mut notices = Vec::new();
    for stored in &plan.notices {
        if !is_visible(stored, change, permissions)? {
            continue;
        }
        let kind = STORED_KINDS.into_iter().find(|kind| kind.as_str() == stored.kind);
        notices.push(Notice {
            address: stored.key.as_ref().map(|key| change.address(key)).transpose()?,
            topic: STORED_TOPICS
                .into_iter()
                .find(|topic| stored.topic.as_deref() == Some(topic.as_str())),
            ..kind.unwrap_or(NoticeKind::Warning).overall(&stored.message)
        });
    }
    if plan.omitted_notices > 0 {
        notices.push(NoticeKind::Warning.overall(format!(
            "the proposal is too large to store {} more of its author's notices; ask for smaller proposals",
            plan.omitted_notices
        )));
    }
    Ok(notices)
}

fn is_visible(notice: &StoredNotice, change: &Change, permissions: &Permissions) -> Result<bool> {
    for name in &notice.environments {
        let environment = Environment::parse(name)?;
        if !permissions.allow(Action::Read, &change.namespace, environment) {
            return Ok(false);
        }
    }
    Ok(true)
}
