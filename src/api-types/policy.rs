//! Approval policies.

use crate::{all, document, time};

document! {
    /// An approval policy.
    PolicyView of Policy {
        /// The policy also covers this namespace's descendants. `*` means all namespaces.
        namespace: String,
        /// The policy also covers the environments that inherit from this environment.
        #[serde(rename = "env")]
        environment: String,
        /// Either `enforced` or `advisory`. An advisory policy doesn't prevent direct writes.
        mode: String,
        /// The number of people who must approve.
        approvals: u32,
        /// The names of the automated checks that must approve.
        checks: Vec<String>,
        updated_by: String,
        updated_at: String => time,
    }
}

impl PolicyView {
    /// Returns the shell command that enforces this policy, unless one of `policies` already does.
    pub fn enforce_command(&self, policies: &[Self]) -> Option<String> {
        let Self { namespace, environment, approvals, checks, .. } = self;
        let enforces = |other: &Self| {
            other.mode == "enforced"
                && other.namespace == *namespace
                && other.environment == *environment
        };
        if enforces(self) || policies.iter().any(enforces) {
            return None;
        }
        let check = |name: &String| match name.chars().all(char::is_alphanumeric) {
            true => format!(" --check {name}"),
            false => format!(" --check='{}'", name.replace('\'', r"'\''")),
        };
        let checks: String = checks.iter().map(check).collect();
        Some(format!(
            "llm-config policy set {namespace} --env {environment} --approvals {approvals}{checks}"
        ))
    }
}

document! {
    PolicyList of ListPoliciesResponse {
        /// The enforced policies and then the advisory policies, each sorted by namespace.
        items: Vec<PolicyView> => all,
        revision: u64,
    }
}

document! {
    /// The combination of the policies that apply to a namespace and environment.
    EffectivePolicyView of EffectivePolicy {
        namespace: String,
        #[serde(rename = "env")]
        environment: String,
        /// Whether an enforced policy restricts direct writes.
        enforced: bool,
        /// The number of people who must approve a proposal.
        approvals: u32,
        /// The names of the automated checks that must approve a proposal.
        checks: Vec<String>,
        /// The policies that these requirements come from.
        policies: Vec<PolicyView> => all,
        /// The tokens and role bindings whose approval counts for a proposal in this environment. If
        /// the proposal reaches protected environments, they have `approve` in one of those.
        can_approve: Vec<String>,
        /// The tokens and role bindings that can bypass approval, here or for the protected values
        /// that this environment inherits. Empty if nothing is enforced.
        can_bypass: Vec<String>,
        /// The others who can approve proposals in the environments that this one inherits from.
        can_approve_inherited: Vec<String>,
        /// Who can write, delete or roll back values without approval, here or in an environment that
        /// this one inherits from. Empty if a policy protects this environment.
        can_write: Vec<String>,
        /// Who can replace this environment's secrets without approval, including inherited ones.
        can_rotate_secrets: Vec<String>,
        /// Who can abort this environment's rollouts, including inherited ones.
        can_abort: Vec<String>,
        /// Who can change the namespace's schemas, which never requires approval.
        can_change_schemas: Vec<String>,
        /// The protected entries that `key` overrides if this namespace is used as a layer.
        overrides: Vec<OverrideView> => all,
    }
}

impl EffectivePolicyView {
    /// Describes the policy as pairs of a label and a value, for the CLI and the console.
    pub fn summary(&self) -> Vec<(&'static str, String)> {
        let list =
            |names: &[String]| if names.is_empty() { "none".into() } else { names.join(", ") };
        let inherits = |policy: &PolicyView| match (&*self.environment, &*policy.environment) {
            ("base", other) => other != "base",
            pair => pair == ("production", "edge"),
        };
        let mut enforced = self.policies.iter().filter(|policy| policy.mode == "enforced");
        let direct_writes = match self.enforced {
            false => "allowed",
            true if enforced.all(inherits) => {
                "rejected if a protected environment inherits the key"
            }
            true => "rejected",
        };
        let mut rows = vec![
            ("Direct writes", direct_writes.to_owned()),
            ("Approvals", self.approvals.to_string()),
            ("Checks", list(&self.checks)),
            ("Can approve", list(&self.can_approve)),
        ];
        rows.extend(self.enforced.then(|| ("Can bypass", list(&self.can_bypass))));
        for (label, names) in [
            ("Can approve inherited", &self.can_approve_inherited),
            ("Can write", &self.can_write),
            ("Can rotate secrets", &self.can_rotate_secrets),
            ("Can abort rollouts", &self.can_abort),
            ("Can change schemas", &self.can_change_schemas),
        ] {
            rows.extend((!names.is_empty()).then(|| (label, list(names))));
        }
        rows
    }
}

document! {
    OverrideView of ProtectedOverride {
        key: String,
        /// The namespace of the protected entry.
        namespace: String,
        /// A warning for reviewers.
        message: String,
    }
}
