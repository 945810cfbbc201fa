//! Manages role bindings.

use std::collections::BTreeMap;

use llm_config_domain::identity::{
    self, Binding, BindingKind, IdentityOperation, UserId, normalize_name,
};
use llm_config_domain::{AuditKind, Operation, approvals};
use serde::Deserialize;
use utoipa::ToSchema;

use super::manage::{AUTH, scope};
use crate::error::{Result, ServiceError, format_timestamp};
use crate::{Context, Service};

/// A request to create a role binding. Set exactly one of `user`, `group` and `workload`.
#[derive(Debug, Clone, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = BindingBody)]
pub struct CreateBindingRequest {
    /// The binding's name, consisting of 1 to 64 letters, digits, `.`, `_` or `-`.
    pub name: String,
    /// A user's email address or `sub` claim, or the name of a user who has signed in.
    pub user: Option<String>,
    /// A value of the issuer's roles claim.
    pub group: Option<String>,
    /// The `sub` claim of an application or a CI job.
    pub workload: Option<String>,
    /// Further claims that the workload must have, by name or dotted path.
    #[serde(default)]
    pub claims: BTreeMap<String, String>,
    /// The issuer's name or URL. Defaults to the issuer that is used for sign-in.
    #[serde(default)]
    pub issuer: String,
    /// The roles to grant.
    pub roles: Vec<String>,
    /// Restricts the roles to these namespaces and their descendants.
    #[serde(default)]
    pub namespaces: Vec<String>,
    /// Restricts the roles to these environments. Inherited values remain readable.
    #[serde(default)]
    pub environments: Vec<String>,
    /// The binding's lifetime in seconds. If omitted, the binding never expires.
    pub expires_in_seconds: Option<u64>,
}

/// A request to create or replace a role binding.
#[derive(Debug, Clone, Default)]
pub struct PutBindingRequest {
    /// The binding. Its `expires_in_seconds` is ignored, because every put would extend a lifetime.
    pub binding: CreateBindingRequest,
    /// If `None`, the binding never expires.
    pub expires_at_ms: Option<u64>,
    /// Whether `binding.user` is a `sub` claim, and must not be looked up as a name.
    pub is_user_subject: bool,
}

impl PutBindingRequest {
    pub fn new(binding: CreateBindingRequest, expires_at_ms: Option<u64>) -> Self {
        Self { binding, expires_at_ms, is_user_subject: false }
    }
}

#[derive(Debug, Clone)]
pub struct PutBindingResponse {
    pub binding: Binding,
    /// Whether the name was unused.
    pub created: bool,
    /// Effects that the caller might not expect.
    pub notes: Vec<String>,
}

#[derive(Debug, Clone)]
pub struct UpdateBindingRequest {
    pub name: String,
    /// Distinguishes the binding from a later one with the same name.
    pub created_at_ms: u64,
    pub roles: Vec<String>,
    pub namespaces: Vec<String>,
    pub environments: Vec<String>,
    /// `None` keeps the expiration, and `Some(None)` removes it.
    pub expires_in_seconds: Option<Option<u64>>,
}

impl Service {
    /// Creates a binding. Also returns notes about effects that the caller might not expect.
    pub async fn create_binding(
        &self,
        context: &Context,
        request: CreateBindingRequest,
    ) -> Result<(Binding, Vec<String>)> {
        let work = async {
            let mut binding = self.authorized_binding(context, request).await?;
            let mut notes = Vec::new();
            if binding.kind == BindingKind::User {
                notes.extend(self.resolve_user(&mut binding)?);
            }
            notes.extend(self.check_new_grantee(context, &binding)?);
            let operation = Operation::Identity(IdentityOperation::CreateBinding(binding.clone()));
            self.prevent_lockout(context, &operation).await?;
            self.administer(context, operation, AuditKind::AuthBindingCreate, "").await?;
            Ok((binding, notes))
        };
        self.counted(context, "binding_create", work).await
    }

    /// Creates or replaces a binding in one commit, so that its users never lose the access that they
    /// keep. Fails if the caller can't grant the roles, or if the change risks a lockout.
    pub async fn put_binding(
        &self,
        context: &Context,
        request: PutBindingRequest,
    ) -> Result<PutBindingResponse> {
        let work = async {
            let mut binding = self.authorized_binding(context, request.binding).await?;
            binding.expires_at_ms = match request.expires_at_ms {
                // A stored 0 means that the binding never expires.
                None => 0,
                Some(0) => {
                    let reason = "must be after 1970; omit it for access that never expires";
                    return Err(ServiceError::invalid("expires_at", reason));
                }
                Some(time_ms) => time_ms,
            };
            let mut notes = Vec::new();
            // This is not an error, so that one expired binding doesn't stop a whole pipeline.
            if binding.is_expired(self.now_ms()) {
                notes.push(format!("binding {} has expired and grants nothing", binding.name));
            }

            let existing = identity::binding(&self.replica().view(), &binding.name)?;
            let created = existing.is_none();
            if binding.kind == BindingKind::User {
                if request.is_user_subject {
                    binding.user_name = self.name_of_subject(&binding)?;
                } else {
                    notes.extend(self.keep_or_resolve_user(&mut binding, existing.as_ref())?);
                }
            }
            let operation = if let Some(existing) = existing
                && existing.has_same_grantee(&binding)
            {
                binding.created_at_ms = existing.created_at_ms;
                IdentityOperation::UpdateBinding(binding.clone())
            } else {
                notes.extend(self.check_new_grantee(context, &binding)?);
                IdentityOperation::PutBinding(binding.clone())
            };
            let operation = Operation::Identity(operation);
            self.prevent_lockout(context, &operation).await?;
            let what = format!("binding {} was just deleted or replaced; try again", binding.name);
            self.administer(context, operation, AuditKind::AuthBindingCreate, &what).await?;

            // Only the stored record has the creation time and the original creator.
            if let Some(stored) = identity::binding(&self.replica().view(), &binding.name)?
                && stored.has_same_grantee(&binding)
            {
                binding.user_name = stored.user_name;
                binding.created_at_ms = stored.created_at_ms;
                binding.created_by = stored.created_by;
            }
            Ok(PutBindingResponse { binding, created, notes })
        };
        self.counted(context, "binding_create", work).await
    }

    /// Validates a request, catches up with the leader, and checks that the caller can grant the roles.
    async fn authorized_binding(
        &self,
        context: &Context,
        request: CreateBindingRequest,
    ) -> Result<Binding> {
        self.authorize(context, &[AUTH]).await?;
        let (kind, subject) = match (request.user, request.group, request.workload) {
            (Some(user), None, None) => (BindingKind::User, user),
            (None, Some(group), None) => (BindingKind::Group, group),
            (None, None, Some(workload)) => (BindingKind::Workload, workload),
            _ => {
                return Err(ServiceError::invalid(
                    "user",
                    "specify exactly one of user, group and workload",
                ));
            }
        };
        let binding = Binding {
            name: request.name,
            issuer: self.issuer_url(&request.issuer)?,
            kind,
            subject,
            claims: request.claims,
            user_name: String::new(),
            roles: request.roles,
            scope: scope(&request.namespaces, &request.environments)?,
            expires_at_ms: self.expiration(request.expires_in_seconds).await?,
            created_at_ms: self.now_ms(),
            created_by: context.caller.name.to_string(),
        };
        let operation = Operation::Identity(IdentityOperation::CreateBinding(binding.clone()));
        self.valid_command(context, operation, None)?;
        self.catch_up(context.deadline).await?;
        self.check_roles_exist(&binding.roles)?;
        self.check_can_grant(context, &self.binding_permissions(&binding)).await?;
        Ok(binding)
    }

    /// Returns notes about the effects of binding a new grantee.
    fn check_new_grantee(&self, context: &Context, binding: &Binding) -> Result<Vec<String>> {
        let mut notes = Vec::new();
        if binding.kind == BindingKind::Workload {
            notes.extend(self.check_shared_subject(context, binding)?);
        }
        if binding.claims.values().chain([&binding.subject]).any(|text| text.contains('*')) {
            notes.push("`*` is not a wildcard; the claim must match exactly".into());
        }
        Ok(notes)
    }

    /// Returns a note if another binding matches the same jobs. They get one name, so the new binding
    /// must not take it from a required check.
    fn check_shared_subject(&self, context: &Context, binding: &Binding) -> Result<Option<String>> {
        let id = UserId { issuer: binding.issuer.clone(), subject: binding.subject.clone() };
        let view = self.replica().view();
        let Some(other) = identity::bindings_of(&view, &id)?.into_iter().find(|other| {
            other.kind == binding.kind
                && other.claims == binding.claims
                && other.name != binding.name
        }) else {
            return Ok(None);
        };
        let old = &other.name;
        let name = binding.name.as_str().min(&other.name);
        let note = format!(
            "binding {old} matches the same jobs, so all of them get the roles of both bindings and the name {name}; use `--claim` to tell them apart"
        );
        if name != old && !context.force && approvals::is_check_anywhere(&view, old)? {
            let reason = format!("the check {old} could no longer pass: {note}");
            return Err(ServiceError::AccessAtRisk { reason });
        }
        Ok(Some(note))
    }

    /// Returns the name of the user that a binding is pinned to, or an empty string if it is unknown.
    fn name_of_subject(&self, binding: &Binding) -> Result<String> {
        let id = UserId { issuer: binding.issuer.clone(), subject: binding.subject.clone() };
        let user = identity::user(&self.replica().view(), &id.key())?;
        Ok(user.map(|user| normalize_name(&user.profile.name)).unwrap_or_default())
    }

    /// Like [`Self::resolve_user`], but keeps the account that `existing` has for the same name.
    /// Otherwise, repeating a put would hand the binding to whoever has taken over the name.
    fn keep_or_resolve_user(
        &self,
        binding: &mut Binding,
        existing: Option<&Binding>,
    ) -> Result<Option<String>> {
        let name = binding.subject.clone();
        let is_same_user = |existing: &&Binding| {
            existing.kind == BindingKind::User
                && existing.issuer == binding.issuer
                && (existing.subject == name || existing.user_name == normalize_name(&name))
        };
        let Some(existing) = existing.filter(is_same_user) else {
            return self.resolve_user(binding);
        };
        binding.subject.clone_from(&existing.subject);
        binding.user_name.clone_from(&existing.user_name);
        let users = identity::users_named(&self.replica().view(), &binding.issuer, &name)?;
        let other = users.iter().find(|user| user.profile.id.subject != existing.subject);
        Ok(other.map(|user| {
            format!(
                "the binding doesn't apply to the account {}, which is now named {name}; to move the binding, specify that subject as the user",
                user.profile.id.subject
            )
        }))
    }

    /// Replaces a user's name with their subject. Returns a note unless the subject was specified.
    fn resolve_user(&self, binding: &mut Binding) -> Result<Option<String>> {
        let name = binding.subject.clone();
        Ok(match self.find_user(&binding.issuer, &name)? {
            Some(user) => {
                let note = (user.profile.id.subject != name).then(|| format!(
                    "the binding belongs to the account {}, which last signed in at {}; if {name} now has another account, delete this binding and run `llm-config user delete {name}` first",
                    user.profile.id.subject,
                    format_timestamp(user.last_sign_in_ms())
                ));
                binding.subject = user.profile.id.subject;
                binding.user_name = normalize_name(&user.profile.name);
                note
            }
            None if name.contains('@') => {
                binding.subject = String::new();
                binding.user_name = normalize_name(&name);
                Some(format!(
                    "the binding will belong to the first user who signs in with the name {name} (see --jwt-name-claim)"
                ))
            }
            None => Some(format!(
                "no user named {name} has signed in, so the binding matches the `sub` claim {name}"
            )),
        })
    }

    /// Returns a binding by name. Requires the `auth` permission.
    pub async fn binding(&self, context: &Context, name: &str) -> Result<Binding> {
        let work = async {
            self.try_catch_up(context).await?;
            self.stored_binding(context, name).await
        };
        self.counted(context, "bindings", work).await
    }

    async fn stored_binding(&self, context: &Context, name: &str) -> Result<Binding> {
        self.authorize(context, &[AUTH]).await?;
        identity::binding(&self.access.policy().index, name)?.ok_or_else(|| {
            ServiceError::NotFound { what: format!("binding {name} not found"), revision: None }
        })
    }

    /// Changes a binding in one step, so that its users never lose the access that they keep.
    pub async fn update_binding(
        &self,
        context: &Context,
        request: UpdateBindingRequest,
    ) -> Result<()> {
        let work = async {
            self.catch_up(context.deadline).await?;
            let existing = self.stored_binding(context, &request.name).await?;
            let binding = Binding {
                roles: request.roles,
                scope: scope(&request.namespaces, &request.environments)?,
                expires_at_ms: match request.expires_in_seconds {
                    Some(seconds) => self.expiration(seconds).await?,
                    None => existing.expires_at_ms,
                },
                created_at_ms: request.created_at_ms,
                ..existing
            };
            let operation = Operation::Identity(IdentityOperation::UpdateBinding(binding.clone()));
            self.valid_command(context, operation.clone(), None)?;
            self.check_roles_exist(&binding.roles)?;
            self.check_can_grant(context, &self.binding_permissions(&binding)).await?;
            self.prevent_lockout(context, &operation).await?;
            let what = format!("binding {} was deleted or replaced", binding.name);
            self.administer(context, operation, AuditKind::AuthBindingCreate, &what).await
        };
        self.counted(context, "binding_create", work).await
    }

    pub async fn delete_binding(&self, context: &Context, name: &str) -> Result<()> {
        let work = async {
            let operation = Operation::Identity(IdentityOperation::DeleteBinding(name.into()));
            self.prevent_lockout(context, &operation).await?;
            let what = format!("binding {name} not found");
            self.administer(context, operation, AuditKind::AuthBindingDelete, &what).await
        };
        self.counted(context, "binding_delete", work).await
    }

    /// Returns the URL of a configured issuer. An empty name selects the default issuer.
    pub(super) fn issuer_url(&self, name: &str) -> Result<String> {
        let jwt = self.issuer().ok_or_else(|| ServiceError::NotFound {
            what: "no issuer is configured; start the nodes with --jwt-issuer".into(),
            revision: None,
        })?;
        let url = if name.is_empty() { jwt.default_issuer() } else { jwt.issuer_url(name) };
        url.map(str::to_owned).ok_or_else(|| {
            let names: Vec<_> = jwt.issuers().map(|(name, _)| name).collect();
            ServiceError::invalid("issuer", format!("expected one of: {}", names.join(", ")))
        })
    }
}
