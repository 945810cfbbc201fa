//! Tests for entries that are stored in plaintext after having been secrets.

use super::harness::Cli;

#[test]
fn rollout_of_a_former_secret_is_promoted() {
    let cli = Cli::secured();
    // Neither an old version nor another environment makes the entry a secret.
    cli.ok("set n gateway internal --string --secret --env production");
    cli.ok("set n gateway old --string --secret --env staging");
    cli.ok("set n gateway old --string --secret=false --env staging");
    cli.ok("rollout start n gateway candidate --string --env staging");
    cli.ok("rollout promote n gateway --env staging");
    cli.ok("get n gateway --env staging").prints("candidate");
}
