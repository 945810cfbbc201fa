//! Client status reports, which track the revision each application is running.

use std::collections::HashSet;

use llm_config_proto::v1;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{all, document, non_empty};

/// A client is flagged as silent after this long. Must exceed the normal report interval.
const SILENT_MS: u64 = 35_000;

/// A client status report. Unknown fields are ignored, since clients can be newer than the server.
#[derive(Debug, Deserialize, ToSchema)]
pub struct ReportBody {
    /// The client name. Truncated to 128 bytes.
    pub name: String,
    /// The SDK language and version. Truncated to 32 bytes.
    pub sdk: Option<String>,
    /// The `X-Config-Cluster` header of the response the client loaded its values from.
    pub cluster: String,
    /// The revision up to which the client's values are current.
    pub revision: u64,
    /// The reason the client rejected an update. Must not contain config values. Truncated to 256
    /// bytes.
    pub problem: Option<String>,
    /// The latest revision rejected for this reason.
    pub refused_revision: Option<u64>,
    /// Whether the client ignores values inherited from fallback environments.
    #[serde(default)]
    pub without_fallback: bool,
    /// With a tenant pattern, up to 32 tenants whose values the client rejected. The other fields
    /// describe the remaining tenants.
    #[serde(default)]
    pub rejections: Vec<TenantRejectionBody>,
    /// Every rollout that the client rejects, for any tenant. Truncated to 64 items.
    #[serde(default)]
    pub rejected_rollouts: Vec<RejectedRollout>,
    /// The positions in `rejected_rollouts` of the candidates that haven't failed, but that need a
    /// variable that earlier renders didn't supply. The pause that such a prediction causes ends when
    /// the client withdraws it.
    #[serde(default)]
    pub predicted_rejections: Vec<u32>,
    /// Truncated to 8 items.
    #[serde(default)]
    pub render_failures: Vec<RenderFailure>,
    /// Truncated to 8 items.
    #[serde(default)]
    pub withheld_secrets: Vec<WithheldSecret>,
    /// The error that currently keeps the client from receiving updates. Must not contain config
    /// values. Truncated to 256 bytes.
    pub sync_error: Option<String>,
    /// One item for each guarded rollout that the client receives, even if it has nothing to count.
    /// Truncated to 64 items.
    #[serde(default)]
    pub outcomes: Vec<RolloutOutcomes>,
    /// `expected` if the process is shutting down normally, or `crash` if it is exiting with an
    /// unhandled error. A client that reports `outcomes` and then falls silent without an `exit` counts
    /// as a crash.
    pub exit: Option<String>,
    /// Whether the process can be frozen, like a serverless function. Its silence is then not a crash.
    #[serde(default)]
    pub can_freeze: bool,
    /// The candidates that the client doesn't reject, but that a caller without a user couldn't render
    /// after the promotion. Truncated to 8 items.
    #[serde(default)]
    pub rollout_warnings: Vec<RejectedRollout>,
    /// The positions in `render_failures` of the prompts for which the client rendered the previous
    /// version instead.
    #[serde(default)]
    pub fallback_renders: Vec<u32>,
}

/// The work that a client has tracked since its previous report. A node adds up these counts, so a
/// client must not repeat them after a report that may have arrived. Uses include failures.
#[derive(Debug, Deserialize, ToSchema)]
pub struct RolloutOutcomes {
    /// The namespace in which the rollout was started.
    pub namespace: String,
    /// The environment in which the rollout was started.
    pub environment: String,
    /// The key without the `rollout/` prefix.
    pub key: String,
    pub id: u64,
    #[serde(default)]
    pub stable_uses: u64,
    #[serde(default)]
    pub stable_failures: u64,
    #[serde(default)]
    pub candidate_uses: u64,
    #[serde(default)]
    pub candidate_failures: u64,
}

impl From<RolloutOutcomes> for v1::RolloutOutcomes {
    fn from(body: RolloutOutcomes) -> Self {
        Self {
            namespace: body.namespace,
            environment: body.environment,
            key: body.key,
            id: body.id,
            stable_uses: body.stable_uses,
            stable_failures: body.stable_failures,
            candidate_uses: body.candidate_uses,
            candidate_failures: body.candidate_failures,
        }
    }
}

document! {
    /// A secret that a client leaves out of its values, because it is not allowed to reveal it.
    #[derive(Deserialize)]
    WithheldSecret of WithheldSecret {
        /// The layer that defines the secret.
        namespace: String,
        key: String,
    }
}

impl From<WithheldSecret> for v1::WithheldSecret {
    fn from(WithheldSecret { namespace, key }: WithheldSecret) -> Self {
        Self { namespace, key }
    }
}

document! {
    /// A rollout whose candidate a client can't parse or render.
    #[derive(Deserialize)]
    RejectedRollout of RejectedRollout {
        /// The namespace in which the rollout was started.
        namespace: String,
        /// The environment in which the rollout was started.
        environment: String,
        /// The key without the `rollout/` prefix.
        key: String,
        /// The rollout's ID, or 0 if its entry has none.
        id: u64,
        /// The reason. Must not contain config values. Truncated to 256 bytes.
        problem: String,
    }
}

impl From<RejectedRollout> for v1::RejectedRollout {
    fn from(RejectedRollout { namespace, environment, key, id, problem }: RejectedRollout) -> Self {
        Self { namespace, environment, key, id, problem }
    }
}

document! {
    /// A stable prompt that recently failed to render.
    #[derive(Deserialize)]
    RenderFailure of RenderFailure {
        /// The layer that defines the prompt.
        namespace: String,
        key: String,
        /// The reason. Must not contain the values of variables. Truncated to 256 bytes.
        problem: String,
    }
}

impl From<RenderFailure> for v1::RenderFailure {
    fn from(RenderFailure { namespace, key, problem }: RenderFailure) -> Self {
        Self { namespace, key, problem }
    }
}

/// A tenant whose values a multi-tenant client rejected.
#[derive(Debug, Deserialize, ToSchema)]
pub struct TenantRejectionBody {
    /// The part of the namespace that `*` matches. Empty for tenants that have no entries.
    pub tenant: String,
    /// The reason. Must not contain config values. Truncated to 256 bytes.
    pub problem: String,
    /// The revision up to which this tenant's values are current.
    pub revision: u64,
}

/// A connected client, either a live config or a file sync.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct ClientView {
    pub id: String,
    pub name: String,
    pub sdk: String,
    /// A namespace or a comma-separated list of layers.
    pub namespace: String,
    pub environment: String,
    /// One of `current`, `behind` or `refused`.
    pub state: String,
    /// The time spent in the current state. For `current` clients, this resets with each new
    /// revision.
    pub state_ms: u64,
    /// The time since the client's last report.
    pub silent_ms: u64,
    /// The ID of the cluster the client loaded its values from.
    pub cluster: String,
    /// The revision up to which the client's values are current.
    pub revision: u64,
    /// The revision of the latest change to the client's configuration.
    pub wanted_revision: u64,
    /// The reason the client rejected an update. Null unless the state is `refused`.
    pub problem: Option<String>,
    /// The latest revision rejected for this reason.
    pub refused_revision: Option<u64>,
    /// The name of the client's token.
    pub principal: String,
    pub address: String,
    /// The ID of the node that received the report.
    pub node: u64,
    pub rejected_rollouts: Vec<RejectedRollout>,
    /// Whether `rejected_rollouts` may be incomplete, because the client reports only one problem.
    pub may_reject_others: bool,
    /// The candidates that a caller without a user couldn't render after the promotion. Omitted if
    /// empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub rollout_warnings: Vec<RejectedRollout>,
    pub render_failures: Vec<RenderFailure>,
    /// Those of `render_failures` for which the client rendered the previous version instead. Omitted
    /// if empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub fallback_renders: Vec<RenderFailure>,
    /// Whether the client uses a person's sign-in or personal token.
    pub is_personal: bool,
    /// Whether the client serves many tenants, even if this item describes only one of them.
    pub is_multi_tenant: bool,
    pub withheld_secrets: Vec<WithheldSecret>,
    /// The error that keeps the client from receiving updates.
    pub sync_error: Option<String>,
    /// A likely mistake in the client's settings, such as a missing environment.
    pub warning: Option<String>,
    /// The node's revision when it received the report.
    pub received_revision: u64,
    /// The ID of the client's token, if the cluster issued it.
    pub token_id: Option<String>,
}

impl From<v1::ReportedClient> for ClientView {
    fn from(client: v1::ReportedClient) -> Self {
        let report = client.report.unwrap_or_default();
        Self {
            id: report.id,
            name: report.name,
            sdk: report.sdk,
            namespace: report.namespace,
            environment: report.environment,
            state: client.state,
            state_ms: client.state_ms,
            silent_ms: client.silent_ms,
            cluster: report.cluster,
            revision: report.revision,
            wanted_revision: client.wanted_revision,
            refused_revision: (!report.problem.is_empty()).then_some(report.refused_revision),
            problem: non_empty(report.problem),
            principal: client.principal,
            address: client.address,
            node: client.node,
            rejected_rollouts: all(client.rejected_rollouts),
            may_reject_others: client.may_reject_others,
            rollout_warnings: all(client.rollout_warnings),
            render_failures: all(client.render_failures),
            fallback_renders: all(client.fallback_renders),
            is_personal: client.is_personal,
            is_multi_tenant: client.is_multi_tenant,
            withheld_secrets: all(client.withheld_secrets),
            sync_error: non_empty(client.sync_error),
            warning: non_empty(client.warning),
            received_revision: client.received_revision,
            token_id: client.token_id,
        }
    }
}

document! {
    /// A node whose clients are partly or entirely missing from the list.
    UnansweredView of Unanswered {
        node: u64,
        reason: String,
    }
}

document! {
    /// An application that keeps using a token that no longer gives it access. It still serves the
    /// values that it last received.
    LockedOutClient of LockedOutClient {
        /// Null for clients that don't identify themselves, which are listed once per token and address.
        id: Option<String> => non_empty,
        /// Null if `id` is null.
        name: Option<String> => non_empty,
        /// The client's layers. If `id` is null, this repeats the request's filter.
        namespace: Option<String> => non_empty,
        /// The client's environment. If `id` is null, this repeats the request's filter.
        environment: Option<String> => non_empty,
        /// The name of the client's token. Empty if the client uses a layer that you can't read.
        principal: String,
        token_id: String,
        /// One of `expired`, `revoked` or `insufficient`.
        reason: String,
        address: String,
        /// The time since the client's first rejected request.
        state_ms: u64,
        /// The time since the client's last rejected request.
        silent_ms: u64,
        /// The ID of the node that rejected the last request.
        node: u64,
    }
}

impl LockedOutClient {
    /// Returns the client's name, or its address if it sends no name.
    pub fn label(&self) -> String {
        self.name.clone().unwrap_or_else(|| format!("client at {}", self.address))
    }

    pub fn duration(&self) -> String {
        duration(self.state_ms)
    }

    /// Describes the token and why it is rejected. A replacement token often has the same name, so
    /// this includes the ID.
    pub fn problem(&self) -> String {
        let predicate = match self.reason.as_str() {
            "expired" => "has expired",
            "revoked" => "was revoked",
            _ => "is missing the read permission",
        };
        if self.principal.is_empty() {
            return format!("token {} {predicate}", self.token_id);
        }
        format!("token {} ({}) {predicate}", self.principal, self.token_id)
    }
}

document! {
    /// A list of clients across all nodes.
    ClientList of ListClientsResponse {
        /// The clients, with `refused` clients first and `behind` clients next, then sorted by
        /// namespace, environment and name.
        items: Vec<ClientView> => all,
        unanswered: Vec<UnansweredView> => all,
        /// Client states were evaluated at this revision or later.
        revision: u64,
        cluster: String,
        /// Empty if the request has a `state`. A client's last report stays in `items` until it expires.
        locked_out: Vec<LockedOutClient> => all,
        /// `locked_out` covers the requests that the responding nodes rejected within this time, which
        /// is shorter after a restart. Null if the request needs a `namespace` to tell whether they
        /// concern the caller.
        locked_out_window_ms: Option<u64>,
        /// The last reports of clients that exited while they rejected a rollout or failed to render a
        /// prompt. Of the clients that had the same problem, each node lists only the latest. Empty if
        /// the request has a `state`.
        departed: Vec<ClientView> => all,
    }
}

impl ClientView {
    /// Formats the time spent in the current state.
    pub fn duration(&self) -> String {
        duration(self.state_ms)
    }

    /// Formats the time since the last report.
    pub fn silence(&self) -> String {
        duration(self.silent_ms)
    }

    /// Describes what still matters about a client that has exited.
    pub fn last_problems(&self) -> String {
        let rollouts = self.rejected_rollouts.iter().map(|rollout| {
            if rollout.problem.is_empty() {
                format!("rejected the rollout of {}", rollout.key)
            } else {
                rollout.problem.clone()
            }
        });
        rollouts.chain(self.failures()).collect::<Vec<_>>().join("; ")
    }

    fn failures(&self) -> impl Iterator<Item = String> {
        self.render_failures.iter().map(|item| {
            let falls_back = self.fallback_renders.iter().any(|other| other.key == item.key);
            let note = if falls_back { " (using the previous version)" } else { "" };
            format!("{} fails to render: {}{note}", item.key, item.problem)
        })
    }
}

/// Formats a duration using a single unit.
fn duration(milliseconds: u64) -> String {
    match milliseconds / 1_000 {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

impl ClientList {
    /// Returns the number of clients in each state, such as "2 current, 1 refused".
    pub fn summary(&self) -> String {
        let reporting: Vec<_> = self.reporting().collect();
        let states = reporting.chunk_by(|a, b| a.state == b.state);
        let mut counts: Vec<_> =
            states.rev().map(|group| format!("{} {}", group.len(), group[0].state)).collect();
        if !self.locked_out.is_empty() {
            counts.push(format!("{} locked out", self.locked_out.len()));
        }
        counts.join(", ")
    }

    /// Returns `items` without the last reports of the clients that are now locked out.
    pub fn reporting(&self) -> impl Iterator<Item = &ClientView> {
        let ids: HashSet<_> =
            self.locked_out.iter().filter_map(|client| client.id.as_ref()).collect();
        self.items.iter().filter(move |client| !ids.contains(&client.id))
    }

    /// Returns true if the client's values came from a different cluster and it has not reported a
    /// problem.
    pub fn is_from_other_cluster(&self, client: &ClientView) -> bool {
        client.problem.is_none() && client.cluster != self.cluster
    }

    /// Describes the client's reported problem and any other reasons it might be behind.
    pub fn problem(&self, client: &ClientView) -> String {
        let is_silent = client.state != "current" && client.silent_ms > SILENT_MS;
        let reasons = [
            client.problem.clone(),
            self.is_from_other_cluster(client)
                .then(|| "values are from a different cluster".to_owned()),
            is_silent.then(|| format!("no report for {}s", client.silent_ms / 1_000)),
            client.sync_error.as_ref().map(|error| format!("cannot update: {error}")),
            client.warning.clone(),
        ];
        let secrets = client.withheld_secrets.iter();
        let secrets =
            secrets.map(|secret| format!("cannot reveal {} in {}", secret.key, secret.namespace));
        let warnings = client.rollout_warnings.iter();
        let warnings =
            warnings.map(|item| format!("will fail after the promotion: {}", item.problem));
        let all = reasons.into_iter().flatten().chain(client.failures()).chain(secrets);
        all.chain(warnings).collect::<Vec<_>>().join("; ")
    }
}
