//! Checks that the environments in a request exist. Parsing a name only checks its syntax.

use futures::FutureExt as _;
use llm_config_domain::{Environment, environments};

use super::{Context, Core};
use crate::error::Result;

impl Core {
    /// Returns the built-in environments, followed by the custom ones that this node knows.
    pub fn environments(&self) -> Vec<Environment> {
        [&Environment::BUILT_IN[..], &self.access.policy().custom_environments].concat()
    }

    fn has_environment(&self, environment: &Environment) -> bool {
        !environment.is_custom()
            || self.access.policy().custom_environments.binary_search(environment).is_ok()
    }

    /// Rejects a misspelled environment. [`Core::authorize`] does this for every permission, so only
    /// filters and scopes need their own call.
    pub async fn check_environments(
        &self,
        context: &Context,
        field: &'static str,
        named: impl IntoIterator<Item = Environment>,
    ) -> Result<()> {
        let mut missing = Vec::from_iter(named.into_iter().filter(|at| !self.has_environment(at)));
        if !missing.is_empty() {
            // It might have just been added. The box keeps the future of every request small.
            self.try_catch_up(context).boxed().await?;
            missing.retain(|environment| !self.has_environment(environment));
        }
        let Some(unknown) = missing.first() else { return Ok(()) };
        self.check_absence()?;
        Err(environments::unknown(field, *unknown, &self.environments()).into())
    }
}
