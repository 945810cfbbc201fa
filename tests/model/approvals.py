"""Works out who reviews a proposal, what each approval counts as, and what the proposal still needs."""

from typing import NamedTuple

import actions as a
from state import Proposal, State
from world import ENVIRONMENTS, GRANTS, PROTECTS, SERVICE_CHECK


class Missing(NamedTuple):
    people: int = 0
    checks: frozenset[str] = frozenset()


def reached_policies(state: State, proposal: Proposal) -> dict[str, int]:
    """Returns the approvals that a proposal needs from the reviewers of each protected environment."""
    namespace, environment = proposal.write.scope
    readers = {environment, *(reader for place in proposal.changes.edits for reader in state.readers(place))}
    # A rollout in base reaches an environment as soon as its override is deleted.
    if environment == "base" and (isinstance(proposal.write, a.ROLLOUT_ACTIONS) or proposal.changes.aborts):
        readers.update(ENVIRONMENTS)
    return {env: count for env, count in state.policies_of(namespace).items() if readers & set(PROTECTS[env])}


def reviewers(state: State, proposal: Proposal) -> set[str]:
    environments = [proposal.write.scope[1], *reached_policies(state, proposal)]
    return {name for name in GRANTS for env in environments if state.can(name, "approve", env)}


def applying_policies(state: State, proposal: Proposal) -> list[tuple[str, str]]:
    """A proposal in base must satisfy the policies of every environment, even those that it doesn't reach."""
    namespace, environment = proposal.write.scope
    return [(namespace, env) for env in state.policies_of(namespace) if environment in ("base", *PROTECTS[env])]


def required_checks(state: State, proposal: Proposal) -> set[str]:
    return {name for scope in applying_policies(state, proposal) for name in state.required_checks[scope]}


def check_approvers(state: State, proposal: Proposal) -> set[str]:
    """Returns the approvers who don't count as people."""
    namespace = proposal.write.scope[0]
    listed = {name for name in proposal.approvers if (namespace, name) in state.listed_checks}
    return listed | proposal.checks | (proposal.approvers & {SERVICE_CHECK})


def uncounted_approvers(state: State, proposal: Proposal) -> set[str]:
    return check_approvers(state, proposal) - required_checks(state, proposal)


def missing_approvals(state: State, proposal: Proposal) -> Missing:
    checks = check_approvers(state, proposal)
    people = (proposal.approvers & reviewers(state, proposal)) - checks
    total = max((state.policies[scope] for scope in applying_policies(state, proposal)), default=1)
    missing = [total - len(people)]
    for protected, count in reached_policies(state, proposal).items():
        missing.append(count - sum(state.can(name, "approve", protected) for name in people))
    return Missing(max(0, *missing), frozenset(required_checks(state, proposal) - checks))
