//! Reads integer and duration constants from the source code, so that a limit can be documented
//! without making it public.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use llm_config_tests::ROOT;

pub(super) const DOMAIN: &str = "domain/limits";

/// The expression of each constant, by file and name. A file is a path in `src` without `.rs`.
pub(super) struct Constants(BTreeMap<(String, String), String>);

impl Constants {
    pub(super) fn read() -> Self {
        let root = Path::new(ROOT).join("src");
        let (mut constants, mut pending) = (BTreeMap::new(), vec![root.clone()]);
        while let Some(path) = pending.pop() {
            let stem = path.file_stem().unwrap().to_str().unwrap();
            if ["tests", "testing", "fuzzing", "node_modules"].contains(&stem)
                || stem.starts_with('.')
            {
                continue;
            }
            let relative = path.strip_prefix(&root).unwrap().to_str().unwrap();
            if path.is_dir() {
                pending.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
            } else if let Some(file) = relative.strip_suffix(".rs") {
                let source = fs::read_to_string(&path).unwrap();
                for (name, expression) in source.split("const ").skip(1).filter_map(definition) {
                    constants
                        .entry((file.to_owned(), name.to_owned()))
                        .or_insert(expression.to_owned());
                }
            }
        }
        Self(constants)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.keys().map(|(file, name)| (file.as_str(), name.as_str()))
    }

    pub(super) fn contains(&self, file: &str, name: &str) -> bool {
        self.0.contains_key(&(file.to_owned(), name.to_owned()))
    }

    /// Returns the value of a constant. Durations are in milliseconds.
    pub(super) fn value(&self, file: &str, name: &str) -> u64 {
        let expression = self.0.get(&(file.to_owned(), name.to_owned()));
        let expression = expression.unwrap_or_else(|| panic!("{name} not found in src/{file}.rs"));
        let expression = expression.replace("Duration::from_secs", "1000 * ");
        self.evaluate(file, &expression.replace("Duration::from_millis", "").replace("<<", "<"))
    }

    fn evaluate(&self, file: &str, expression: &str) -> u64 {
        let evaluate = |part: &str| self.evaluate(file, part);
        if let Some((before, rest)) = expression.rsplit_once('(') {
            let (inner, after) = rest.split_once(')').unwrap();
            return evaluate(&format!("{before}{}{after}", evaluate(inner)));
        }
        // Split at the last operator with the lowest precedence.
        let levels: [&[char]; 3] = [&['<'], &['+', '-'], &['*', '/']];
        if let Some(at) = levels.into_iter().find_map(|operators| expression.rfind(operators)) {
            let (left, right) = (evaluate(&expression[..at]), evaluate(&expression[at + 1..]));
            return match &expression[at..=at] {
                "<" => left << right,
                "+" => left + right,
                "-" => left - right,
                "*" => left * right,
                _ => left / right,
            };
        }
        let term = expression.trim();
        term.replace('_', "").parse().unwrap_or_else(|_| match term.strip_prefix("limits::") {
            Some(name) => self.value(DOMAIN, name),
            None => self.value(file, term),
        })
    }
}

/// Returns the name and the expression from the text that follows `const`.
fn definition(text: &str) -> Option<(&str, &str)> {
    let (name, rest) = text.split_once(':')?;
    let (expression, _) = rest.split_once('=')?.1.split_once(';')?;
    let is_name = name.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_'));
    is_name.then_some((name, expression))
}
