//! Environments and their fallback order.

use std::fmt;
use std::str::FromStr;

use crate::client::{Client, Effect, calls};
use crate::error::Error;
use crate::services::environments;
use crate::v1;

impl Client {
    calls! {
        call(Effect::Read) environments, revision;
        /// Lists the built-in and custom environments.
        list_environments(ListEnvironmentsRequest) -> EnvironmentList;
    }

    calls! {
        call(Effect::Change) environments, revision;
        /// Adds an environment that inherits from `base`. Adding it again has no effect.
        add_environment(AddEnvironmentRequest) -> EnvironmentList;
        /// Removes a custom environment that nothing uses.
        remove_environment(RemoveEnvironmentRequest) -> EnvironmentList;
    }
}

/// A built-in environment. For a custom one, use [`Namespace::environment_named`](crate::Namespace::environment_named).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub enum Environment {
    /// The default environment, which all others inherit from.
    #[default]
    Base,
    /// Falls back to base.
    Development,
    /// Falls back to base.
    Staging,
    /// Falls back to base.
    Production,
    /// Falls back to production, then to base.
    Edge,
}

impl Environment {
    /// Returns the environment's name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Base => "base",
            Self::Development => "development",
            Self::Staging => "staging",
            Self::Production => "production",
            Self::Edge => "edge",
        }
    }

    /// Returns the fallback chain: the environments that are searched for a value, in order.
    #[must_use]
    pub const fn fallback(self) -> &'static [Self] {
        match self {
            Self::Base => &[Self::Base],
            Self::Development => &[Self::Development, Self::Base],
            Self::Staging => &[Self::Staging, Self::Base],
            Self::Production => &[Self::Production, Self::Base],
            Self::Edge => &[Self::Edge, Self::Production, Self::Base],
        }
    }

    /// Like [`Self::fallback`], but for any name. An alias is replaced with its full name, an empty
    /// name means base, and a custom environment falls back to base.
    #[must_use]
    pub fn fallback_of(name: &str) -> Vec<&str> {
        match Self::built_in(if name.is_empty() { Self::Base.as_str() } else { name }) {
            Some(built_in) => built_in.fallback().iter().map(|source| source.as_str()).collect(),
            None => vec![name, Self::Base.as_str()],
        }
    }

    fn built_in(name: &str) -> Option<Self> {
        match name {
            "base" => Some(Self::Base),
            "development" | "dev" => Some(Self::Development),
            "staging" | "stage" => Some(Self::Staging),
            "production" | "prod" => Some(Self::Production),
            "edge" => Some(Self::Edge),
            _ => None,
        }
    }
}

impl AsRef<str> for Environment {
    fn as_ref(&self) -> &str {
        self.as_str()
    }
}

impl fmt::Display for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Also accepts the aliases `dev`, `stage` and `prod`.
impl FromStr for Environment {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        Self::built_in(text).ok_or_else(|| Error::InvalidArgument {
            field: "environment",
            reason: format!(
                "unknown environment {text:?}; expected one of: base, development, staging, \
                 production, edge. For a custom environment, use `environment_named`. For other \
                 overrides, use a layer"
            ),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip_and_fallback_ends_with_base() {
        for environment in [
            Environment::Base,
            Environment::Development,
            Environment::Staging,
            Environment::Production,
            Environment::Edge,
        ] {
            assert_eq!(environment.to_string().parse::<Environment>().unwrap(), environment);
            assert_eq!(environment.fallback().first(), Some(&environment));
            assert_eq!(environment.fallback().last(), Some(&Environment::Base));
        }
        let edge = [Environment::Edge, Environment::Production, Environment::Base];
        assert_eq!(Environment::Edge.fallback(), edge);
        assert_eq!("prod".parse::<Environment>().unwrap(), Environment::Production);
        let error = "live".parse::<Environment>().unwrap_err().to_string();
        assert!(error.contains("environment") && error.contains("staging"), "{error}");
        assert!(error.contains("layer"), "{error}");
    }

    #[test]
    fn custom_names_fall_back_to_base() {
        assert_eq!(Environment::fallback_of("qa"), ["qa", "base"]);
        assert_eq!(Environment::fallback_of("prod"), ["production", "base"]);
        assert_eq!(Environment::fallback_of(""), ["base"]);
    }
}
