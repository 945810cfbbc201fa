"""The only list of accepted differences from released behavior.

A difference is accepted only if it corrects a wrong result. Anything else is a break, and must be fixed.
"""

import re
from collections.abc import Iterable
from fnmatch import fnmatchcase
from typing import NamedTuple

import pytest


class Failure(NamedTuple):
    """A test or command that failed. In `ACCEPTED`, `error` is the part of its error that shows the correction."""

    name: str
    error: str


# A string states the whole difference, so it never accepts a `Failure`.
Difference = str | Failure

# Maps each wrong result to the differences that its correction causes, as the failing test prints them. `*` matches any
# text. An entry that matches no difference fails the test.
ACCEPTED: dict[str, list[Difference]] = {
    "A watch on a frozen node served stale values for 30 s.": [
        "9e52a908 names: python Options: `watch_silence=30.0` was removed or changed",
    ],
    "After a watch failed over, the next request went back to the node that had failed.": [
        Failure(
            "9e52a908 current python: test_an_error_in_the_stream_ends_it_or_moves_it[*]",
            'match="COMPACTED"*DID NOT RAISE Rejected',
        ),
    ],
    "The SDKs froze the application's own objects, such as defaults and the result of `parse`.": [
        Failure(
            "9e52a908 current python: test_no_request_can_change_the_values_of_the_next[*-Shared]",
            'match="deepcopy"*DID NOT RAISE TypeError',
        ),
        Failure(
            "9e52a908 current node: no request can change the values of the next",
            "Missing expected exception*/view.test.js:120:",
        ),
    ],
    "A rollout's variant changed at every step. Cache files now store the rollout ID.": [
        Failure("9e52a908 current node: a change does not cost the whole namespace", "+   rollout_ids: {}"),
    ],
    "A value that was written over a deleted secret was stored in plaintext.": [
        Failure(
            "9e52a908 released python: test_a_value_that_became_a_secret_is_masked_in_its_past",
            "line 272, in *AssertionError: assert '********' == 'public'",
        ),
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
        Failure(
            "9a9eae1d current python: test_placeholder_items_are_untouched",
            "assert list(map(id, messages)) == list(map(id, history))*At index 2 diff",
        ),
        Failure(
            "9a9eae1d current node: passes placeholder items through untouched",
            "falsy value*history.every((message, index) => message === messages[index])",
        ),
    ],
    "Resuming a rollout silently overwrote a later fix, and now accepts `force` to confirm that.": [
        Failure(
            f"9a9eae1d current {sdk}: *invalid rollout arguments are rejected before sending*",
            'client.resume_rollout "n", "k", force: true -> *got {*NotFound',
        )
        for sdk in ("python", "node")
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
        Failure(
            "9a9eae1d current python: *a tenant overrides the shared layers and their rollouts*",
            "live.value 7 -> *got {'class': None,",
        ),
        Failure(
            "9a9eae1d current node: *a tenant overrides the shared layers and their rollouts*",
            "live.value 7 -> *got { class: 'Object',",
        ),
        "9a9eae1d names: node LiveTenants.*: `#1 tenant` was `string`, and is now `Target`",
    ],
    "`live.prompt` rejected a text prompt. The error now comes from `request`, which needs a chat prompt.": [
        Failure(
            "9a9eae1d current python: test_prompt_errors_include_the_key",
            'a prompt must be an object"*DID NOT RAISE ParseError',
        ),
    ],
    "A job that promoted or approved everything in staging's list also changed `base`.": [
        Failure(
            f"3cb22cb2 {suite}: *rollouts are listed across namespaces*",
            'client.list_rollouts null, env: "staging" -> *got {*.namespace*[]',
        )
        for suite in ("released python", "released node", "current rust")
    ],
    "`backup verify` promises that the same release can restore the file, so it rejects a newer format.": [
        difference
        for commit, newest in (("3cb22cb2", 7), ("ce19740c", 8))
        for difference in (
            f"{commit} released cli: */backup.md #2 `llm-config backup verify store.backup` no longer exits with 0",
            Failure(
                f"{commit} released cli: */backup.md #2 `llm-config backup verify store.backup` now exits with 1",
                f"it has format *, and this release supports up to {newest}",
            ),
        )
    ],
    "The built-in prompt schema rejected `maxTokens`, which Bedrock and several JavaScript SDKs require.": [
        f"{commit} {suite}: */prompts.md {difference}"
        for commit, suites in (
            ("9a9eae1d", ("manual", "released server")),
            ("3cb22cb2", ("manual", "released server", "mixed cluster")),
        )
        for suite in suites
        for difference in (
            '#* `llm-config set *{"maxTokens": 50}*` no longer exits with 1',
            '#* `llm-config set *{"maxTokens": 50}*` now exits with 0',
            'now stores shop/assistant base prompt/greet v1 *{"maxTokens": 50}}',
        )
    ],
    "A restarted rollout served a candidate that needs a variable that the application never passes.": [
        Failure(
            f"3cb22cb2 current {sdk}: *a rejection lasts until the rollout ends or its candidate changes*",
            "until sync -> last_error: null*got {*missing value for variable b",
        )
        for sdk in ("python", "node", "rust")
    ],
    "A candidate that was only predicted to fail was withheld, so no render could disprove the prediction.": [
        *(
            Failure(f"ce19740c current {sdk}: *{case}*", error)
            for sdk in ("python", "node", "rust")
            for case, error in (
                ("an arriving candidate that needs a new variable is rejected", '"?stable"*got {*rollout@1'),
                ("a rejection is withdrawn once a render supplies the variable", 'text: "old a"*got {*new b'),
            )
        ),
        Failure(
            "ce19740c current node: predicts render failures for at most 4,096 prompts",
            "+   'rollout@2',*-   'base@2',",
        ),
    ],
    "A restore reused the versions of lost writes, so a stale compare-and-set succeeded. Versions now jump.": [
        Failure(name, "error: *a new entry has version 1")
        for name in (
            "9e52a908 examples on a restored cluster: quick_start.py",
            "9a9eae1d examples on a restored cluster: quick_start.py",
            "9e52a908 released python: test_the_examples_do_what_they_claim[quick_start.py]",
            "9a9eae1d released python: test_examples_succeed[quick_start.py]",
        )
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
    "On OpenShift, the NetworkPolicy blocked DNS.": [
        f"{commit} chart: * now has NetworkPolicy lcm that allows {protocol} 5353 to "
        '{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "openshift-dns"}}}'
        for commit in ("9e52a908", "9a9eae1d", "3cb22cb2", "ce19740c")
        for protocol in ("TCP", "UDP")
    ],
    "The NetworkPolicy blocked the EKS Pod Identity agent.": [
        f'ce19740c chart: {values} now has NetworkPolicy lcm that allows TCP 80 to {{"ipBlock": {{"cidr": "{cidr}"}}}}'
        for values in ("off-site", "off-site-endpoint")
        for cidr in ("169.254.170.23/32", "fd00:ec2::23/128")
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
    "A mistyped key in `secrets` was missing from the values without any message.": [
        Failure(f"ce19740c current {sdk}: *secrets that are not listed are never fetched*", "secret missing is listed")
        for sdk in ("python", "node", "rust")
    ],
    "A prompt's attributes were missing `gen_ai.prompt.version`, which OpenTelemetry requires.": [
        Failure(
            f"{commit} current node: a live config returns a user's prompt with its trace attributes",
            "+   'gen_ai.prompt.version': '",
        )
        for commit in ("9a9eae1d", "3cb22cb2", "ce19740c")
    ],
}


def name_of(difference: Difference) -> str:
    return difference.name if isinstance(difference, Failure) else difference


def matches(pattern: str, text: str) -> bool:
    # Unlike a regular expression, `fnmatch` doesn't backtrack through a long error. It must only expand `*`.
    return fnmatchcase(text, re.sub(r"[?[]", r"[\g<0>]", pattern))


def accepts(entry: Difference, prefix: str, difference: Difference) -> bool:
    if not matches(name_of(entry), prefix + name_of(difference)):
        return False
    if isinstance(entry, Failure) and isinstance(difference, Failure):
        assert entry.error.strip("* "), f"this entry of accepted.py would accept any failure: {entry.name}"
        return matches(f"*{entry.error}*", difference.error)
    return isinstance(entry, str) and isinstance(difference, str)


def describe(difference: Difference) -> str:
    return f"{difference.name}\n{difference.error}".rstrip() if isinstance(difference, Failure) else difference


def check(commit: str, suite: str, differences: Iterable[Difference]) -> None:
    """Fails unless exactly the accepted differences occurred."""
    prefix = f"{commit} {suite}: "
    entries = [entry for listed in ACCEPTED.values() for entry in listed if name_of(entry).startswith(prefix)]
    found = list(differences)
    problems = []
    for difference in found:
        if not any(accepts(entry, prefix, difference) for entry in entries):
            problems.append(prefix + describe(difference))
    for entry in entries:
        if not any(accepts(entry, prefix, difference) for difference in found):
            problems.append(f"this entry of accepted.py matches no difference: {describe(entry)}")
    if problems:
        pytest.fail("\n".join([f"incompatible with release {commit}:", *problems]), pytrace=False)
