//! Converts between LiteLLM's `config.yaml` and entries.
//!
//! Each top-level section becomes an entry with the same name. `model_list` is split into one
//! `model/NAME` entry per model, containing its deployments, so that each model has a separate
//! history.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use llm_config_values::credentials::visit_credentials;
use llm_config_values::json::{RawValue, Tree};

use crate::warnings::Warnings;
use crate::yaml;

pub(crate) const MODELS: &str = "model_list";
const NAME: &str = "model_name";
pub const KEY: &str = "model/";

pub const PLAINTEXT_CREDENTIAL: &str = "this credential is visible to anyone who can read the entry; import with --detect-secrets to encrypt it";
const INCLUDE: &str = "included files are not imported automatically; import them separately";
const NO_MODELS: &str = "skipped because the list is empty";

/// Returns true if the entry with this key belongs in a LiteLLM config file.
pub fn has(key: &str) -> bool {
    key.starts_with(KEY) || !key.contains('/')
}

pub(crate) fn read(mut file: Tree, warnings: &mut Warnings) -> anyhow::Result<Tree> {
    visit_credentials(&mut file, "", &mut |path, _| warnings.add_at(path, PLAINTEXT_CREDENTIAL));
    let Tree::Object(sections) = file else { bail!("expected an object of sections") };
    let mut entries = Vec::new();
    for (section, value) in sections {
        if section == MODELS {
            let count = entries.len();
            entries.extend(models(value)?);
            if entries.len() == count {
                warnings.add_at(section, NO_MODELS);
            }
        } else {
            if section == "include" {
                warnings.add_at(&section, INCLUDE);
            }
            ensure!(!section.contains('/'), "section name {section:?} must not contain a slash");
            entries.push((section, value));
        }
    }
    Ok(Tree::Object(entries))
}

/// Groups deployments by model name, preserving their order.
fn models(list: Tree) -> anyhow::Result<impl Iterator<Item = (String, Tree)>> {
    let deployments = match list {
        Tree::Array(deployments) => deployments,
        Tree::Plain(null) if null == "null" => Vec::new(),
        _ => bail!("{MODELS}: expected a list"),
    };
    let mut models: BTreeMap<String, Vec<Tree>> = BTreeMap::new();
    for (index, deployment) in deployments.into_iter().enumerate() {
        let Tree::Object(mut fields) = deployment else {
            bail!("{MODELS}[{index}]: expected an object");
        };
        let name = fields.iter().position(|(field, _)| field == NAME);
        match name.map(|name| fields.remove(name).1) {
            Some(Tree::String(name)) => models.entry(name).or_default().push(Tree::Object(fields)),
            Some(_) => bail!("{MODELS}[{index}].{NAME}: expected a string; quote the value"),
            None => bail!("{MODELS}[{index}]: {NAME} is missing"),
        }
    }
    Ok(models
        .into_iter()
        .map(|(name, deployments)| (KEY.to_owned() + &name, Tree::Array(deployments))))
}

/// Builds a config file from entries, with `model_list` first.
pub fn write(entries: &BTreeMap<String, Box<RawValue>>) -> anyhow::Result<Tree> {
    let (mut models, mut sections) = (Vec::new(), Vec::new());
    for (key, value) in entries {
        if !has(key) {
            continue;
        }
        let name = key.strip_prefix(KEY);
        let value = Tree::of(value).with_context(|| format!("{key:?} is nested too deeply"))?;
        match (name, normalize_numbers(value)) {
            (None, value) => sections.push((key.clone(), value)),
            (Some(name), Tree::Array(deployments)) => {
                for deployment in deployments {
                    let Tree::Object(fields) = deployment else {
                        bail!("{key:?}: expected a list of objects");
                    };
                    let name = (NAME.to_owned(), Tree::String(name.to_owned()));
                    models.push(Tree::Object([vec![name], fields].concat()));
                }
            }
            (Some(_), _) => bail!("{key:?}: expected a list of deployments"),
        }
    }
    if !models.is_empty() {
        ensure!(
            !entries.contains_key(MODELS),
            "cannot export both {KEY}… entries and a {MODELS} entry because LiteLLM has a single model list; delete the entry {MODELS}"
        );
        sections.insert(0, (MODELS.to_owned(), Tree::Array(models)));
    }
    Ok(Tree::Object(sections))
}

/// Normalizes numbers for YAML 1.1. LiteLLM uses its YAML parser for JSON files too.
fn normalize_numbers(tree: Tree) -> Tree {
    match tree {
        Tree::Plain(text) => Tree::Plain(yaml::number(&text).into_owned()),
        Tree::String(_) => tree,
        Tree::Array(items) => Tree::Array(items.into_iter().map(normalize_numbers).collect()),
        Tree::Object(fields) => Tree::Object(
            fields.into_iter().map(|(name, value)| (name, normalize_numbers(value))).collect(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::size::Layout;
    use crate::upload::Limits;
    use crate::yaml::Reader;

    fn entries(file: &str) -> anyhow::Result<BTreeMap<String, Box<RawValue>>> {
        let warnings = &mut Warnings::default();
        let Tree::Object(entries) = read(
            yaml::read(file, Reader::Python, Layout::Litellm, Limits::Local, warnings)?,
            warnings,
        )?
        else {
            panic!("entries")
        };
        let raw = |tree: Tree| serde_json::from_str(&tree.compact()).unwrap();
        Ok(entries.into_iter().map(|(key, value)| (key, raw(value))).collect())
    }

    #[test]
    fn splits_models_and_sections_into_entries() {
        let file = "model_list:\n\
             - {model_name: chat, litellm_params: {model: azure/a, rpm: 6}}\n\
             - {model_name: anthropic/*, litellm_params: {model: anthropic/*}}\n\
             - {litellm_params: {model: openai/b, input_cost_per_token: 1e-06}, model_name: chat}\n\
             litellm_settings: {drop_params: true}\n";
        let entries = entries(file).unwrap();
        assert_eq!(
            entries.keys().collect::<Vec<_>>(),
            ["litellm_settings", "model/anthropic/*", "model/chat"]
        );
        let chat = "[{\"litellm_params\":{\"model\":\"azure/a\",\"rpm\":6}},\
                    {\"litellm_params\":{\"model\":\"openai/b\",\"input_cost_per_token\":1e-06}}]";
        assert_eq!(entries["model/chat"].get(), chat);
        let back = write(&entries).unwrap().compact();
        assert!(back.starts_with("{\"model_list\":[{\"model_name\":\"anthropic/*\","), "{back}");
        assert!(back.contains("\"input_cost_per_token\":1.0e-06") && back.contains("drop_params"));
    }

    #[test]
    fn reports_path_of_invalid_model() {
        for (file, cause) in [
            ("[1]", "object of sections"),
            ("model_list: {}", "model_list: expected a list"),
            ("model_list: [sk-SECRET]", "model_list[0]: expected an object"),
            (
                "model_list: [{model_name: a}, {key: sk-SECRET}]",
                "model_list[1]: model_name is miss",
            ),
            ("model_list: [{model_name: 4}]", "model_list[0].model_name: expected a string"),
            ("model/a: 1", "must not contain a slash"),
        ] {
            let error = entries(file).unwrap_err().to_string();
            assert!(error.contains(cause) && !error.contains("SECRET"), "{file}: {error}");
        }
        assert!(entries("model_list:\n").unwrap().is_empty());
    }

    #[test]
    fn exports_only_litellm_entries() {
        let export = |entries: &[(&str, &str)]| {
            let raw = |text: &str| serde_json::from_str::<Box<RawValue>>(text).unwrap();
            write(&entries.iter().map(|(key, value)| ((*key).to_owned(), raw(value))).collect())
        };
        let tree = export(&[("prompt/greet", "1"), ("router_settings", "[1E5,-2e+3,0.5E-7]")]);
        assert_eq!(tree.unwrap().compact(), "{\"router_settings\":[1.0E+5,-2.0e+3,0.5E-7]}");
        assert!(export(&[("model_list", "[]")]).is_ok());
        let error =
            export(&[("model/chat", "[{}]"), ("model_list", "[]")]).unwrap_err().to_string();
        assert!(error.contains("delete the entry model_list"), "{error}");
        for invalid in ["{}", "[1]"] {
            let error = export(&[("model/chat", invalid)]).unwrap_err().to_string();
            assert!(error.contains("model/chat"), "{error}");
        }
    }

    #[test]
    fn warns_about_credentials_includes_and_empty_models() {
        let file = "model_list:\n\
             - {model_name: a, litellm_params: {api_key: sk-SECRET}}\n\
             - {model_name: b, litellm_params: {api_key: os.environ/KEY, input_cost_per_token: 1}}\n\
             environment_variables: {DB_PASSWORD: SECRET, LOG: x}\ninclude: [b.yaml]\n\
             general_settings: {database_url: 'postgresql://me:SECRET@db/x', a: 'http://db:80/me@x'}\n\
             headers: {Authorization: Bearer SECRET, X-Authorization: Bearer os.environ/KEY}\n";
        let mut warnings = Warnings::default();
        let tree = yaml::read(file, Reader::Python, Layout::Litellm, Limits::Local, &mut warnings)
            .unwrap();
        read(tree, &mut warnings).unwrap();
        read(Tree::Object(vec![(MODELS.to_owned(), Tree::Array(vec![]))]), &mut warnings).unwrap();
        let mut messages: Vec<String> = warnings.messages().collect();
        messages.sort();
        let plaintext = "environment_variables.DB_PASSWORD";
        let expected = [&format!("include: {INCLUDE}"), &format!("model_list: {NO_MODELS}")];
        assert!(expected.iter().all(|warning| messages.contains(warning)), "{messages:?}");
        let plaintext = format!(
            "model_list[0].litellm_params.api_key, {plaintext}, general_settings.database_url, \
             headers.Authorization: {PLAINTEXT_CREDENTIAL}"
        );
        assert!(messages.contains(&plaintext) && messages.len() == 3, "{messages:?}");
    }
}
