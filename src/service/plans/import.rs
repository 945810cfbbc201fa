//! Applies the rules of [`llm_config_values::import`] to a draft, and warns about its secrets.

use std::collections::BTreeSet;

use llm_config_domain::effects::recent_versions;
use llm_config_domain::{Details, Entry, Operation, Permissions, Set, TxnOp, Value, query};
use llm_config_replica::View;
use llm_config_values::import::{self, Current, Decision, Detected, Encryption};

use super::draft::{Draft, plaintext};
use super::notices::{NoticeKind, Topic, attribution};
use super::requests::ImportRules;
use crate::Service;
use crate::approvals::advisory;
use crate::error::{Result, ServiceError};
use crate::secrets::gate::Comparisons;

impl Service {
    /// Removes the sets that change nothing, and marks the detected secrets. Fails if a rule rejects
    /// a value.
    pub(super) fn apply_import_rules(
        &self,
        view: &View,
        comparisons: &Comparisons<'_>,
        draft: &mut Draft,
        rules: ImportRules,
    ) -> Result<()> {
        let no_choices = vec![None; draft.choices.len()];
        let replaces_secret = self.secrets_in(&Operation::Txn(draft.txn.clone()), &no_choices)?;
        let mut secrecy = std::mem::take(&mut draft.choices).into_iter().zip(replaces_secret);
        let mut seen = BTreeSet::new();
        for mut op in std::mem::take(&mut draft.txn.success) {
            // The rules compare with the stored entry, which an earlier operation would replace.
            if !seen.insert(op.address().clone()) {
                return Err(invalid(op.address().key.as_str(), "occurs more than once"));
            }
            if let TxnOp::Set(set) = &mut op {
                let (mut choice, replaces_secret) = secrecy.next().unwrap_or_default();
                let stored = query::get(view, &set.address)?;
                let stored_details = stored.as_ref().map(|entry| &entry.details);
                if set.details == Details::default() {
                    set.details = stored_details.cloned().unwrap_or_default();
                }
                let has_same_details = stored_details == Some(&set.details);
                let key = set.address.key.as_str();
                let mut rules = rules;
                if rules.detect_secrets && choice.is_none() && stays_plaintext(set, stored.as_ref())
                {
                    rules.detect_secrets = false;
                    let notice = NoticeKind::Warning.at(&set.address, import::STAYS_PLAINTEXT);
                    draft.notices.push(notice.about(Topic::Credential));
                }
                let decision = decide(view, set, choice, stored.as_ref(), replaces_secret, rules)?;
                let is_unchanged = match decision {
                    Decision::RejectMask => {
                        return Err(invalid(key, "is a masked secret; remove it from the file"));
                    }
                    Decision::RejectEmpty => {
                        return Err(invalid(
                            key,
                            "would replace a secret with an empty value; remove it from the file",
                        ));
                    }
                    Decision::KeepSecret => true,
                    Decision::SkipReference => {
                        let notice =
                            NoticeKind::Warning.at(&set.address, import::SKIPPED_REFERENCE);
                        draft.notices.push(notice.about(Topic::Credential));
                        true
                    }
                    Decision::Unchanged => has_same_details,
                    Decision::WritePlaintext => false,
                    Decision::WriteSecret { is_declared } => {
                        if is_declared {
                            choice = Some(true);
                        }
                        let secret = stored.filter(Entry::is_secret);
                        let is_same = secret
                            .and_then(|old| comparisons.is_same(&old, &set.address, &set.value));
                        has_same_details && is_same == Some(true)
                    }
                };
                if is_unchanged {
                    draft.unchanged += 1;
                    continue;
                }
                draft.choices.push(choice);
            }
            draft.txn.success.push(op);
        }
        draft.needs = advisory::needs(&Operation::Txn(draft.txn.clone()));
        Ok(())
    }
}

fn stays_plaintext(set: &Set, stored: Option<&Entry>) -> bool {
    let Some((json, stored)) = set.value.json().zip(stored.and_then(plaintext)) else {
        return false;
    };
    import::stays_plaintext(set.address.key.as_str(), json.as_str(), stored)
}

/// `choice` is the set's `secret` flag, which takes precedence over detection.
fn decide(
    view: &View,
    set: &Set,
    choice: Option<bool>,
    stored: Option<&Entry>,
    replaces_secret: bool,
    rules: ImportRules,
) -> Result<Decision> {
    let key = set.address.key.as_str();
    let json = set
        .value
        .json()
        .ok_or_else(|| ServiceError::internal("an imported value is encrypted"))?
        .as_str();
    let current = if replaces_secret && choice != Some(false) {
        let served = query::resolve_entry(
            view,
            &set.address.namespace,
            &set.address.key,
            set.address.environment,
        )?;
        if served.is_some_and(|entry| entry.is_secret()) {
            Current::Secret
        } else {
            Current::DeletedSecret
        }
    } else {
        stored.and_then(plaintext).map_or(Current::Unset, Current::Plaintext)
    };
    let detected = if rules.detect_secrets && choice.is_none() {
        import::detect(key, json)
    } else {
        Detected::Nothing
    };
    let encryption = match (choice, &detected) {
        (Some(true), _) => Encryption::Requested,
        (_, Detected::Secret) => Encryption::Detected,
        _ => Encryption::Inherited,
    };
    let decision = import::decide(key, json, current, encryption, rules.allow_empty);
    if decision == Decision::WritePlaintext && matches!(detected, Detected::Unsupported(_)) {
        return Err(invalid(
            key,
            "contains a credential, but only a string can be encrypted; move it to its own key",
        ));
    }
    Ok(decision)
}

/// Returns whether the import rules recognize one of the draft's values as a secret.
pub(super) fn detects_secret(draft: &Draft) -> bool {
    let is_detected = |set: &Set| {
        let detected =
            set.value.json().map(|json| import::detect(set.address.key.as_str(), json.as_str()));
        detected == Some(Detected::Secret)
    };
    draft.options.import.is_some_and(|rules| rules.detect_secrets) && draft.sets().any(is_detected)
}

fn invalid(key: &str, problem: &str) -> ServiceError {
    ServiceError::invalid("file", format!("{key:?} {problem}"))
}

/// Warns about the empty secrets in any draft. `is_secret` has an item for each set.
pub(super) fn note_empty_secrets(draft: &mut Draft, is_secret: &[bool]) {
    let mut notices = Vec::new();
    for (set, is_secret) in draft.sets().zip(is_secret) {
        if *is_secret && set.value.json().is_some_and(|json| import::is_blank(json.as_str())) {
            let message = "is a secret, and its new value is empty";
            notices.push(NoticeKind::Warning.at(&set.address, message).about(Topic::Empty));
        }
    }
    draft.notices.extend(notices);
}

/// Warns if an import replaces a secret that someone else rotated, and can't find out whether the
/// file is stale.
pub(super) fn note_uncompared_secrets(
    view: &View,
    permissions: &Permissions,
    draft: &mut Draft,
    caller_name: &str,
) -> Result<()> {
    let mut notices = Vec::new();
    for set in draft.sets() {
        let Some(stored) = query::get(view, &set.address)? else { continue };
        let Some(Value::Sealed(sealed)) = &stored.value else { continue };
        if permissions.can_reveal(view, &stored.address, sealed.version) == Ok(true) {
            continue;
        }
        let mut versions = recent_versions(view, &stored)?.collect::<Result<Vec<_>, _>>()?;
        // The first version replaced nothing.
        versions.pop();
        // The caller's later imports prove nothing, because they weren't compared either.
        if let Some(rotation) =
            versions.iter().find(|version| version.is_secret() && version.author() != caller_name)
        {
            let message = format!(
                "may get an earlier secret: it was rotated {}, and comparing it requires the `reveal` permission",
                attribution(rotation)
            );
            notices.push(NoticeKind::Warning.at(&set.address, message).about(Topic::Withdrawn));
        }
    }
    draft.note_once(notices);
    Ok(())
}
