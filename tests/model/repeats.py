"""Guarantee 18: putting an unchanged schema, policy, role or binding leaves no trace."""

import actions as a
from deployment import Deployment
from observe import Facts
from state import State
from world import NAMESPACES

AUDIT_TYPES = ("schema.put", "policy.set", "auth.role_put", "auth.binding_create")


def is_repeat(state: State, action: a.Action) -> bool:
    match action:
        case a.Schema(namespace, int(maximum)):
            return state.maximums.get(namespace) == maximum
        case a.SecretSchema(namespace):
            return namespace in state.secret_schemas
        case a.Protect(namespace, approvals, _, environment):
            has_same_checks = state.required_checks.get((namespace, environment)) == frozenset(action.checks)
            return state.policies.get((namespace, environment)) == approvals and has_same_checks
        case a.PutBinding(user, is_viewer):
            return is_viewer == (user in state.viewers)
    return isinstance(action, a.PutRole)


def traces(deployment: Deployment) -> Facts:
    """Returns everything in which a put could leave a new version, timestamp or record."""
    paths = ["policies", "auth/roles", "auth/bindings", *(f"schemas/{namespace}" for namespace in NAMESPACES)]
    paths += [f"audit?type={kind}&limit=1" for kind in AUDIT_TYPES]
    return {(path,): deployment.items(path) for path in paths}
