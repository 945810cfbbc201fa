//! Layers: several namespaces that are read as one, nearest first.

use std::fmt;

use crate::limits;
use crate::names::{InvalidArgument, Namespace};

/// One to [`limits::LAYERS_MAX`] different namespaces. The first one that has a key supplies its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layers(Vec<Namespace>);

impl Layers {
    /// Parses namespaces joined by commas.
    pub fn parse(text: &str) -> Result<Self, InvalidArgument> {
        let refuse = |reason: String| Err(InvalidArgument::new("namespace", reason));
        let mut layers = Vec::new();
        for name in text.split(',') {
            if layers.len() == limits::LAYERS_MAX {
                return refuse(format!("has more than {} layers", limits::LAYERS_MAX));
            }
            if text.contains(',') && (name.is_empty() || name.trim() != name) {
                return refuse(
                    "join layers by single commas without spaces, as in \"acme,shop\"".into(),
                );
            }
            let layer = Namespace::parse(name)?;
            if layers.contains(&layer) {
                return refuse(format!("names the layer {layer} twice"));
            }
            layers.push(layer);
        }
        Ok(Self(layers))
    }

    /// The position of a namespace; 0 is the nearest.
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
    fn layers_are_up_to_four_different_namespaces() {
        for good in ["a", "a/b,a", "a,b,c,d"] {
            assert_eq!(Layers::parse(good).unwrap().to_string(), good);
        }
        for (bad, reason) in [
            ("", "must not be empty"),
            ("a,", "single commas"),
            ("a, b", "without spaces"),
            ("a,b,a", "layer a twice"),
            ("a,b,c,d,e", "more than 4"),
            ("a,ä", "contains 'ä'"),
        ] {
            let error = Layers::parse(bad).unwrap_err();
            assert!(error.reason.contains(reason), "{bad}: {error}");
        }
    }
}
