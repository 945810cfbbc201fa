# The tests of each line in docs/concepts/guarantees.md, under the line's first words.
#
# `model` has the numbers of the reference model's guarantees, from tests/model/README.md. The isolation test
# also checks the guarantees about secrets and unreadable environments. `make verify` checks this file.

Readers agree:
  model: [1]
  tests:
    - src/service/watch/tests/mod.rs::first_bookmark_covers_a_change_that_is_being_published

A protected environment changes only:
  model: [2]
  tests:
    - tests/cli/write_paths/mod.rs::production_changes_only_with_approval_or_audited_bypass
    - src/server/tests/api/plans/guards.rs::only_reviewers_of_a_protected_environment_count_for_it

A search of the audit log:
  model: [19, 20]
  tests:
    - tests/cli/policies.rs::audit_search_shows_the_key_of_a_large_import

A timed promotion keeps the review:
  model: [21]
  tests:
    - src/domain/tests/it/approvals.rs::timed_promotion_keeps_the_review_of_the_start

A policy's `--check`:
  model: [22]
  tests:
    - src/domain/tests/it/approvals.rs::check_stays_within_the_namespaces_of_its_policy

A secret appears in no output:
  model: [3]
  tests:
    - tests/process/secrets.rs::secrets_never_leak_in_plaintext
    - src/server/tests/api/plans/guards.rs::string_that_overrides_a_secret_is_a_secret
    - src/server/tests/api/plans/mod.rs::promotion_ships_inherited_values_but_no_secrets

An erased value is gone:
  model: [9]
  tests:
    - tests/cli/erase.rs::no_interface_or_new_backup_has_an_erased_value

A failed command or a dry run:
  model: [4]
  tests:
    - tests/cli/documents.rs::dry_run_prints_diff_without_writing

A dry run, a plan or a review shows:
  model: [4, 29]
  tests:
    - src/server/tests/api/plans/mod.rs::plan_shows_only_what_the_caller_can_read
    - src/server/tests/api/plans/mod.rs::apply_fails_if_the_plan_changed_and_replays_a_retry

After a rollback or a revert:
  model: [5]
  tests:
    - src/server/tests/api/plans/guards.rs::rollback_aborts_the_rollouts_that_would_hide_it

An undo serves what was served before:
  model: [11, 13]
  tests:
    - tests/cli/incidents.rs::every_undo_of_a_first_override_serves_the_earlier_value
    - tests/cli/incidents.rs::second_rollback_keeps_the_bad_value_out

A withdrawn value doesn't return:
  model: [12]
  tests:
    - tests/cli/incidents.rs::promotion_stops_at_a_reverted_value
    - src/server/tests/api/plans/old_store.rs::promotion_still_knows_what_was_withdrawn

Later edits are not lost silently:
  model: [28]
  tests:
    - src/server/tests/api/plans/guards.rs::overwriting_a_hotfix_needs_force_and_is_shown_to_reviewers
    - src/server/tests/api/plans/hotfixes.rs::every_plan_warns_with_the_text_of_the_promotions_conflict
    - src/server/tests/api/console/plans.rs::resuming_over_a_hotfix_requires_confirmation

Releases through staging are routine:
  model: [27]
  tests:
    - src/server/tests/api/plans/routine.rs::replacement_is_routine_if_staging_has_served_the_value_since_and_kept_it

A proposed import or routine promotion:
  model: [4]
  tests:
    - src/server/tests/api/plans/mod.rs::import_supersedes_only_its_authors_overlapping_imports
    - src/server/tests/api/plans/proposed_promotions.rs::promotion_supersedes_only_its_authors_overlapping_promotions

An import never empties:
  model: [14]
  tests:
    - tests/cli/import_rules.rs::no_command_empties_an_inherited_secret_by_default

Importing an unchanged export:
  model: [5]
  tests:
    - tests/cli/round_trips.rs::importing_an_export_changes_nothing

Putting an unchanged schema:
  model: [18]
  tests:
    - src/server/tests/api/repeated_puts.rs::repeated_put_is_checked_but_changes_nothing

A guarded rollout takes no timed step:
  model: [24]
  tests:
    - src/server/tests/api/rollout_guard.rs::each_timed_step_needs_successful_uses
    - tests/guarded/test_guarded.py::test_unread_candidate_waits

An aborted candidate is never promoted:
  model: [6]
  tests:
    - src/server/tests/api/rollout_property/mod.rs::aborted_or_rejected_value_needs_explicit_action

A candidate that fails to render:
  model: [6, 15]
  tests:
    - tests/sdk-cases/prompts.txt::a candidate that fails to render is replaced by the stable prompt and rejected once
    - src/server/tests/api/rollout_gate.rs::departed_client_affects_no_other_rollout

An application whose token is revoked:
  model: [16]
  tests:
    - src/server/tests/api/http_lockouts.rs::every_node_lists_a_client_until_it_reports_again

A new secret that a running application:
  model: [17]
  tests:
    - tests/sdk-cases/secrets.txt::a new secret that cannot be revealed does not stop updates or aborts

A script that lists one environment's:
  model: [10]
  tests:
    - src/server/tests/api/http_rollouts.rs::lists_include_inherited_items_on_request

Another namespace's writes:
  model: [23]
  tests:
    - src/domain/tests/it/deleted.rs::neighbor_changes_no_history_and_compaction_leaves_no_record_behind

An action has the same result:
  model: [7]
  tests:
    - tests/cli/same_plan.rs::every_interface_has_the_same_notices_and_conflicts
    - tests/cli/import_rules.rs::every_interface_applies_the_same_import_rules
