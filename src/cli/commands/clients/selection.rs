//! The `--client` and `--client-token` options, which select clients by name.

use llm_config_api_types::{ClientList, ClientView, LockedOutClient};

use crate::args::{Selection, names};
use crate::output;

/// Applies a selection to client lists, and remembers what it removed from the last one.
pub(super) struct Filter {
    selection: Selection,
    ignored: usize,
    /// The number of ignored clients that are redacted.
    redacted: usize,
}

impl Filter {
    pub(super) fn new(selection: Selection) -> Self {
        Self { selection, ignored: 0, redacted: 0 }
    }

    pub(super) fn is_active(&self) -> bool {
        !self.selection.names.is_empty() || !self.selection.tokens.is_empty()
    }

    /// Removes the clients that are not selected.
    pub(super) fn apply(&mut self, mut list: ClientList) -> ClientList {
        if self.is_active() {
            let count = list.items.len();
            self.redacted = list.items.iter().filter(|client| is_redacted(client)).count();
            list.items.retain(|client| self.selects(client));
            list.departed.retain(|client| self.selects(client));
            list.locked_out.retain(|client| self.selects_locked_out(client));
            self.ignored = count - list.items.len();
        }
        list
    }

    fn selects(&self, client: &ClientView) -> bool {
        !is_redacted(client)
            && allows(&self.selection.names, &client.name)
            && allows(&self.selection.tokens, &client.principal)
    }

    /// A client that sends no name may be one of the selected clients.
    fn selects_locked_out(&self, client: &LockedOutClient) -> bool {
        !client.principal.is_empty()
            && client.name.as_ref().is_none_or(|name| allows(&self.selection.names, name))
            && allows(&self.selection.tokens, &client.principal)
    }

    /// Formats the selection as command-line options.
    pub(super) fn options(&self) -> String {
        let names = self.selection.names.iter().map(|pattern| option(NAME_OPTION, pattern));
        let tokens = self.selection.tokens.iter().map(|pattern| option(TOKEN_OPTION, pattern));
        names.chain(tokens).collect::<Vec<_>>().join(" ")
    }

    /// Describes the ignored clients, and warns about patterns that match none of the selected
    /// clients, since they may be misspelled.
    pub(super) fn notes(&self, selected: &ClientList) -> Vec<String> {
        let mut notes = Vec::new();
        let mut check = |name, patterns: &[Box<str>], field: fn(&ClientView) -> &str| {
            for pattern in patterns {
                if !selected.items.iter().any(|client| is_match(pattern, field(client))) {
                    notes.push(format!("warning: {} selects no clients", option(name, pattern)));
                }
            }
        };
        if !selected.items.is_empty() {
            check(NAME_OPTION, &self.selection.names, |client| &client.name);
            check(TOKEN_OPTION, &self.selection.tokens, |client| &client.principal);
        }
        let ignored = output::count(self.ignored, "unselected client");
        match (self.ignored, self.redacted) {
            (0, _) => {}
            (_, 0) => notes.push(format!("ignored {ignored}")),
            (_, redacted) => notes.push(format!(
                "ignored {ignored}, including {redacted} with a layer that you cannot read"
            )),
        }
        notes
    }
}

const NAME_OPTION: &str = "--client";
const TOKEN_OPTION: &str = "--client-token";

fn option(name: &str, pattern: &str) -> String {
    format!("{name} {}", names::quoted(pattern))
}

/// The server removes the token name and replaces the client name if the caller cannot read all of
/// a client's layers.
fn is_redacted(client: &ClientView) -> bool {
    client.principal.is_empty()
}

fn allows(patterns: &[Box<str>], name: &str) -> bool {
    patterns.is_empty() || patterns.iter().any(|pattern| is_match(pattern, name))
}

/// Matches a whole name against a pattern in which `*` matches any sequence of characters.
fn is_match(pattern: &str, name: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else { return pattern == name };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let between = name.strip_prefix(first).and_then(|name| name.strip_suffix(last));
    between.is_some_and(|between| {
        let mut parts = middle.split('*');
        parts.try_fold(between, |rest, part| Some(rest.split_once(part)?.1)).is_some()
    })
}

#[cfg(test)]
mod tests {
    use llm_config_client::v1;

    use super::*;

    #[test]
    fn wildcard_matches_any_characters() {
        for (pattern, name, expected) in [
            ("web", "web", true),
            ("web", "web-1", false),
            ("web-*", "web-", true),
            ("web-*", "my-web-1", false),
            ("*/prod-*", "gateway/prod-ü", true),
            ("*", "", true),
            ("a*a", "a", false),
            ("a**b*c*d", "abxcd", true),
            ("*b*c*", "cb", false),
            ("w?b.", "web1", false),
        ] {
            assert_eq!(is_match(pattern, name), expected, "{pattern} {name}");
        }
    }

    #[test]
    fn selects_by_name_and_token() {
        let client = |(name, principal): (&str, &str)| v1::ReportedClient {
            report: Some(v1::ReportRequest { name: name.into(), ..Default::default() }),
            principal: principal.into(),
            ..Default::default()
        };
        let clients = [("web-1", "prod"), ("web-2", "ada"), ("job", "prod"), ("hidden", "")];
        let list =
            v1::ListClientsResponse { items: clients.map(client).into(), ..Default::default() };
        let select = |names: &str, tokens: &str| {
            let [names, tokens] =
                [names, tokens].map(|list| list.split_whitespace().map(Box::from).collect());
            let mut filter = Filter::new(Selection { names, tokens });
            let selected = filter.apply(list.clone().into());
            let names: Vec<_> = selected.items.iter().map(|client| &*client.name).collect();
            (names.join(" "), filter.notes(&selected))
        };
        assert_eq!(select("", ""), ("web-1 web-2 job hidden".to_owned(), Vec::new()));
        assert_eq!(select("*", "").0, "web-1 web-2 job");
        assert_eq!(select("", "prod").0, "web-1 job");
        assert_eq!(select("web-*", "prod").0, "web-1");
        let (names, notes) = select("job wbe-*", "");
        assert_eq!(names, "job");
        assert_eq!(
            notes,
            [
                "warning: --client 'wbe-*' selects no clients",
                "ignored 3 unselected clients, including 1 with a layer that you cannot read",
            ]
        );
    }
}
