//! Layers combine several namespaces into a single view, highest priority first.

use std::fmt;

use crate::limits;
use crate::names::{InvalidArgument, Namespace};

/// A list of 1 to [`limits::LAYERS_MAX`] distinct namespaces. Each key resolves to the first
/// namespace that contains it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Layers(Vec<Namespace>);

impl Layers {
    /// Parses a comma-separated list of namespaces.
    pub fn parse(text: &str) -> Result<Self, InvalidArgument> {
        let invalid = |reason: String| Err(InvalidArgument::new("namespace", reason));
        let mut layers = Vec::new();
        for name in text.split(',') {
            if layers.len() == limits::LAYERS_MAX {
                return invalid(format!("must have at most {} layers", limits::LAYERS_MAX));
            }
            if text.contains(',') && (name.is_empty() || name.trim() != name) {
                return invalid(
                    "separate layers with single commas and no spaces, for example \"acme,shop\""
                        .into(),
                );
            }
            let layer = Namespace::parse(name)?;
            if layers.contains(&layer) {
                return invalid(format!("duplicate layer {layer}"));
            }
            layers.push(layer);
        }
        Ok(Self(layers))
    }

    /// Returns these layers with `top` as the highest-priority layer, unless they already include it.
    pub fn below(&self, top: Namespace) -> Self {
        let top = Some(top).filter(|top| !self.contains(top));
        Self(top.into_iter().chain(self.0.iter().cloned()).collect())
    }

    /// Returns the position of `namespace` in the list, where 0 is the highest priority.
    pub fn distance(&self, namespace: &Namespace) -> Option<usize> {
        self.0.iter().position(|layer| layer == namespace)
    }
}

impl std::ops::Deref for Layers {
    type Target = [Namespace];

    fn deref(&self) -> &[Namespace] {
        &self.0
    }
}

impl From<Namespace> for Layers {
    fn from(namespace: Namespace) -> Self {
        Self(vec![namespace])
    }
}

impl fmt::Display for Layers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.0.iter().map(Namespace::as_str).collect();
        f.write_str(&names.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_layers() {
        for good in ["a", "a/b,a", "a,b,c,d"] {
            assert_eq!(Layers::parse(good).unwrap().to_string(), good);
        }
        for (bad, reason) in [
            ("", "must not be empty"),
            ("a,", "single commas"),
            ("a, b", "no spaces"),
            ("a,b,a", "duplicate layer a"),
            ("a,b,c,d,e", "at most 4"),
            ("a,ä", "invalid character 'ä'"),
        ] {
            let error = Layers::parse(bad).unwrap_err();
            assert!(error.reason.contains(reason), "{bad}: {error}");
        }
    }
}
