//! Parsing and quoting of entry names.

pub(crate) use llm_config_values::shell_quoted as quoted;

use crate::error::Usage;

/// Parses `NS KEY`, or `NS/KEY` if it contains exactly one slash.
pub(crate) fn parse(namespace: String, key: Option<String>) -> Result<(String, String), Usage> {
    if let Some(key) = key {
        return Ok((namespace, key));
    }
    match namespace.split_once('/') {
        Some((namespace, key))
            if !key.contains('/') && !namespace.is_empty() && !key.is_empty() =>
        {
            Ok((namespace.to_owned(), key.to_owned()))
        }
        Some(_) => Err(Usage(format!(
            "{namespace:?} is ambiguous; pass the namespace and key as separate arguments"
        ))),
        None => Err(Usage("missing key; expected NS KEY or NS/KEY".to_owned())),
    }
}

/// Rejects a list of layers unless `--resolve` is set.
pub(crate) fn check_layers(namespace: &str, resolve: bool) -> Result<(), Usage> {
    if namespace.contains(',') && !resolve {
        return Err(Usage(format!(
            "{namespace:?} is a list of layers; add --resolve or specify a single namespace"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_names_for_shell() {
        assert_eq!(quoted("1=a:1,2=[::1]:2"), "1=a:1,2=[::1]:2");
        assert_eq!(quoted(""), "''");
        assert_eq!(quoted("bedrock/us.model-3:0"), "bedrock/us.model-3:0");
        assert_eq!(quoted("a b's"), r"'a b'\''s'");
        assert_eq!(quoted("$(x)"), "'$(x)'");
    }

    #[test]
    fn rejects_ambiguous_names() {
        let split = |text: &str| parse(text.to_owned(), None).map_err(|error| error.0);
        assert_eq!(split("shop/model"), Ok(("shop".into(), "model".into())));
        for bad in ["shop", "shop/assistant/model", "/k", "n/", ""] {
            assert!(split(bad).is_err(), "{bad}");
        }
        let two = parse("a/b".into(), Some("c/d".into())).unwrap();
        assert_eq!(two, ("a/b".to_owned(), "c/d".to_owned()));
    }
}
