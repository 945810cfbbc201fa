//! Lets each layer require a valid command without validating it again.

use std::ops::{Deref, DerefMut};

use bytes::Bytes;

use crate::command::{CheckedSchema, Command, DecodeError};
use crate::names::InvalidArgument;

/// A command that remembers whether it has passed validation. Any change makes it forget.
#[derive(Clone, Debug)]
pub struct CheckedCommand {
    command: Command,
    is_valid: bool,
}

impl CheckedCommand {
    /// Validates a command.
    pub fn new(command: Command) -> Result<Self, InvalidArgument> {
        command.validate()?;
        Ok(Self { command, is_valid: true })
    }

    /// See [`Command::decode_appended`].
    pub fn decode_appended(bytes: Bytes) -> Result<Self, DecodeError> {
        Ok(Self { command: Command::decode_appended(bytes)?, is_valid: true })
    }

    /// Like [`Command::validate`], but free if the command is known to be valid.
    pub fn validate(&self) -> Result<(), InvalidArgument> {
        if self.is_valid { Ok(()) } else { self.command.validate() }
    }

    /// See [`Command::checked_by`].
    #[must_use]
    pub fn checked_by(self, schemas: Vec<CheckedSchema>) -> Self {
        let command = self.command.checked_by(schemas);
        // Schema references have their own limits, and add to the command's size.
        let is_within_limits = command.validate_schemas().and(command.validate_size()).is_ok();
        Self { command, is_valid: self.is_valid && is_within_limits }
    }
}

impl From<Command> for CheckedCommand {
    fn from(command: Command) -> Self {
        Self { command, is_valid: false }
    }
}

impl Deref for CheckedCommand {
    type Target = Command;

    fn deref(&self) -> &Command {
        &self.command
    }
}

impl DerefMut for CheckedCommand {
    fn deref_mut(&mut self) -> &mut Command {
        self.is_valid = false;
        &mut self.command
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Operation;

    #[test]
    fn changed_or_unchecked_command_is_validated() {
        let mut command = CheckedCommand::new(Command::new("ada", Operation::Sweep)).unwrap();
        command.actor.clear();
        assert!(command.validate().is_err());
        assert!(CheckedCommand::from(Command::new("", Operation::Sweep)).validate().is_err());
    }
}
