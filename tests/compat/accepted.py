"""The only list of accepted differences from released behavior.

A difference is accepted only if it corrects a wrong result. Anything else is a break, and must be fixed.
"""

import re
from collections.abc import Iterable, Mapping

import pytest

# Maps each wrong result to the differences that its correction causes, as the failing test prints them. `*` matches any
# text. A line that matches no difference fails the test.
ACCEPTED: dict[str, list[str]] = {
    "A watch on a frozen node served stale values for 30 s.": [
        "9e52a908 names: python Options: `watch_silence=30.0` was removed or changed",
    ],
    "After a watch failed over, the next request went back to the node that had failed.": [
        "9e52a908 current python: test_an_error_in_the_stream_ends_it_or_moves_it[*]",
    ],
    "The SDKs froze the application's own objects, such as defaults and the result of `parse`.": [
        "9e52a908 current python: test_no_request_can_change_the_values_of_the_next[*-Shared]",
        "9e52a908 current node: no request can change the values of the next",
    ],
    "A rollout's variant changed at every step. Cache files now store the rollout ID.": [
        "9e52a908 current node: a change does not cost the whole namespace",
    ],
    "A value that was written over a deleted secret was stored in plaintext.": [
        "9e52a908 released python: test_a_value_that_became_a_secret_is_masked_in_its_past",
    ],
    "A token for one environment couldn't get the values that its environment inherits.": [
        "9e52a908 permissions: *-only now reads base/*",
        "9e52a908 permissions: staging-editor now reads base/*",
        "9e52a908 permissions: edge-only now reads production/*",
        "9e52a908 permissions: *-only now reveals base/shared",
        "9e52a908 permissions: development-only now reveals base/live",
        "9e52a908 permissions: edge-only now reveals production/live",
    ],
    "A role without `bypass` could get around approval policies by creating an admin token.": [
        "9e52a908 permissions: all-of-0.2 no longer creates admin tokens",
    ],
    "A token or binding for one environment revealed secrets that its environment overrides.": [
        "9a9eae1d permissions: *-only no longer reveals base/own",
        "9a9eae1d permissions: group-developers no longer reveals base/own",
        "9a9eae1d permissions: production-only no longer reveals base/live",
        "9a9eae1d permissions: edge-only no longer reveals base/live",
        "9a9eae1d permissions: edge-only no longer reveals production/own",
    ],
    "A provisioner couldn't delegate its own permission to read production.": [
        "9a9eae1d permissions: provisioner now creates production viewer tokens",
        "9a9eae1d permissions: provisioned now reads production/*",
    ],
    "Authors could approve their own proposals by switching between a token and single sign-on.": [
        "9a9eae1d permissions: ada* no longer approves sso-ada",
        "9a9eae1d permissions: sso-ada no longer approves ada",
    ],
    "Revoking a `--subject` token failed, so the user kept their access.": [
        "9a9eae1d permissions: sso-leaver no longer *",
    ],
    "Requests shared their placeholder messages, so a change to one request reached the next.": [
        "9a9eae1d current python: test_placeholder_items_are_untouched",
        "9a9eae1d current node: passes placeholder items through untouched",
    ],
    "Resuming a rollout silently overwrote a later fix, and now accepts `force` to confirm that.": [
        "9a9eae1d current python: *invalid rollout arguments are rejected before sending*",
        "9a9eae1d current node: *invalid rollout arguments are rejected before sending*",
    ],
    "A rollback left a paused rollout serving its candidate, which `check` then reported.": [
        "9e52a908 manual: */recipes.md #24 `llm-config check gateway` no longer exits with 1",
        "9e52a908 released cli: */recipes.md #24 `llm-config check gateway` no longer exits with 1",
        "9e52a908 manual: */recipes.md #24 `llm-config check gateway` now exits with 0",
        "9e52a908 released cli: */recipes.md #24 `llm-config check gateway` now exits with 0",
        "9e52a908 manual: */recipes.md no longer stores gateway base rollout/prompt/greet *",
        "9e52a908 released cli: */recipes.md no longer stores gateway base rollout/prompt/greet *",
    ],
    "A numeric tenant ID was rejected, although a numeric user ID was accepted.": [
        "9a9eae1d current python: *a tenant overrides the shared layers and their rollouts*",
        "9a9eae1d current node: *a tenant overrides the shared layers and their rollouts*",
        "9a9eae1d names: node LiveTenants.*: `#1 tenant` was `string`, and is now `Target`",
    ],
    "`live.prompt` rejected a text prompt. The error now comes from `request`, which needs a chat prompt.": [
        "9a9eae1d current python: test_prompt_errors_include_the_key",
    ],
    "A job that promoted or approved everything in staging's list also changed `base`.": [
        "3cb22cb2 released python: *rollouts are listed across namespaces*",
        "3cb22cb2 released node: *rollouts are listed across namespaces*",
        "3cb22cb2 current rust: *rollouts are listed across namespaces*",
    ],
    "`backup verify` promises that the same release can restore the file, so success would be wrong for format 8.": [
        "3cb22cb2 released cli: */backup.md #2 `llm-config backup verify store.backup` no longer exits with 0",
        "3cb22cb2 released cli: */backup.md #2 `llm-config backup verify store.backup` now exits with 1",
    ],
    "A restarted rollout served a candidate that needs a variable that the application never passes.": [
        f"3cb22cb2 current {sdk}: *a rejection lasts until the rollout ends or its candidate changes*"
        for sdk in ("python", "node", "rust")
    ],
    "A restore reused the versions of lost writes, so a stale compare-and-set succeeded. Versions now jump.": [
        "9e52a908 examples on a restored cluster: quick_start.py: *a new entry has version 1",
        "9a9eae1d examples on a restored cluster: quick_start.py: *a new entry has version 1",
        "9e52a908 released python: test_the_examples_do_what_they_claim[quick_start.py]",
        "9a9eae1d released python: test_examples_succeed[quick_start.py]",
    ],
    "The snapshots list client variables for the server, which never read them. They were in its embedded manual.": [
        f"{commit} names: environment llm-config-manager: `LLM_CONFIG_{name}` was removed or changed"
        for commit in ("9a9eae1d", "3cb22cb2")
        for name in ("CLIENT_NAME", "CONTEXT", "FILE")
    ],
    "With S3, the chart ignored an explicit nightly schedule.": [
        "3cb22cb2 chart: s3-nightly no longer has CronJob lcm-backup that runs at `_/2 _ _ _ _`",
        "3cb22cb2 chart: s3-nightly now has CronJob lcm-backup that runs at `17 2 _ _ _`",
    ],
    "With the default schedule, a restore from S3 lost up to a day of writes.": [
        "9a9eae1d chart: s3 no longer has CronJob lcm-backup that runs at `17 2 _ _ _`",
        "9a9eae1d chart: s3 now has CronJob lcm-backup that runs at `_/2 _ _ _ _`",
    ],
    "Without the Kubernetes API, `kubectl scale` left voters without pods, and GitOps could create an empty cluster.": [
        "9e52a908 chart: * now has Role lcm",
        "9e52a908 chart: * now has RoleBinding lcm",
        "9a9eae1d chart: * now has Role lcm",
        "9a9eae1d chart: * now has RoleBinding lcm",
        # The values that turn off automatic egress must not gain these rules.
        *(
            f"{values} now has NetworkPolicy lcm that allows TCP {port} to any address"
            for values in (
                "9e52a908 chart: *",
                "9a9eae1d chart: defaults",
                "9a9eae1d chart: hourly",
                "9a9eae1d chart: monitoring",
                "9a9eae1d chart: s3*",
            )
            for port in (443, 6443, 8443)
        ),
    ],
    "`helm install --wait` timed out, because no pod used the backup volume.": [
        "9e52a908 chart: * now has Job lcm-bind",
    ],
    "A pod that lost its volume couldn't rejoin on its own. Pods now join a cluster that a Job bootstraps.": [
        "9e52a908 chart: * now has Job lcm-bootstrap",
        "9e52a908 chart: * now has Secret lcm-join-token",
        '9e52a908 chart: * no longer has NetworkPolicy lcm that allows TCP grpc from *["backup", "test"]*',
        '9e52a908 chart: * now has NetworkPolicy lcm that allows TCP grpc from *["backup", "bootstrap", "test"]*',
        '9e52a908 chart: * now has NetworkPolicy lcm that allows TCP http from *["backup", "bootstrap", "test"]*',
    ],
}


def patterns(commit: str, suite: str) -> list[str]:
    prefix = f"{commit} {suite}: "
    return [line.removeprefix(prefix) for lines in ACCEPTED.values() for line in lines if line.startswith(prefix)]


def matches(pattern: str, difference: str) -> bool:
    return re.fullmatch(".*".join(map(re.escape, pattern.split("*"))), difference) is not None


def unexpected(commit: str, suite: str, differences: Iterable[str]) -> list[str]:
    return [name for name in differences if not any(matches(pattern, name) for pattern in patterns(commit, suite))]


def check(commit: str, suite: str, differences: Mapping[str, str]) -> None:
    """Fails unless exactly the accepted differences occurred. `differences` maps each difference to its details."""
    names = unexpected(commit, suite, differences)
    problems = [f"{commit} {suite}: {name}\n{differences[name]}".rstrip() for name in names]
    for pattern in patterns(commit, suite):
        if not any(matches(pattern, name) for name in differences):
            problems.append(f"no longer differs; remove it from accepted.py: {commit} {suite}: {pattern}")
    if problems:
        pytest.fail("\n".join([f"incompatible with release {commit}:", *problems]), pytrace=False)
