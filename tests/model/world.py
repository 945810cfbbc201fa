"""The names, people and values in the test. There are few of each, so that actions collide."""

from typing import Any, NamedTuple

CUSTOM = ("qa",)
NAMESPACES = ("shop", "acme")
# What an application of each namespace reads, highest priority first.
LAYERS = {"shop": ("shop",), "acme": ("acme", "shop")}
LOOKUP_ORDER: dict[str, tuple[str, ...]] = {
    "base": ("base",),
    "development": ("development", "base"),
    "staging": ("staging", "base"),
    "production": ("production", "base"),
    "edge": ("edge", "production", "base"),
} | {name: (name, "base") for name in CUSTOM}
ENVIRONMENTS = tuple(LOOKUP_ORDER)
PRODUCTION = ("production", "edge")
# The environments that can have an approval policy, and the environments that each policy protects.
PROTECTS: dict[str, tuple[str, ...]] = {"production": PRODUCTION} | {name: (name,) for name in CUSTOM}
KEYS = LIMIT, PROMPT, API_KEY = ("limit", "prompt", "api-key")
# A rollout at 50% reaches one of the two users. A request without a user receives the stable value.
USERS = (None, "user-3", "user-6")
# The namespaces and environments in which a live config runs.
APPLICATIONS: tuple[tuple[str, str], ...] = (
    ("shop", "base"),
    ("shop", "staging"),
    ("shop", "production"),
    ("acme", "edge"),
)
APPLICATIONS += tuple(("shop", name) for name in CUSTOM)
# The worker is an application whose token gets revoked. It accepts every value.
WORKER = ("shop", "production")
# Each job has a new token with this name.
JOB_TOKEN = "job"
# The partner is an application that can read both of its layers, but only reveal the secrets in `acme`.
PARTNER = ("acme", "production")
# The namespace of the entries that only make a transaction large.
FILLER = "filler"
# The namespace of another team, whose writes overflow the change log.
NEIGHBOR = "neighbor"
MASK = "********"
REASON = "incident"
SECRET_SCHEMA = {"type": "string"}

EDIT = "read write delete rollback propose approve abort"
# Each caller's permissions, and the environments in which they apply.
GRANTS: dict[str, dict[str, tuple[str, ...]]] = {
    "admin": {f"{EDIT} reveal bypass auth backup audit": ENVIRONMENTS},
    "ada": {EDIT: ENVIRONMENTS},
    "ben": {f"{EDIT} reveal": PRODUCTION},
    "contractor": {EDIT: ("base", "development", "staging", *CUSTOM), "read reveal": ("development",)},
    "oncall": {"read rollback delete abort bypass": ENVIRONMENTS},
    "ci": {"read propose": ENVIRONMENTS},
    "evals": {"read approve": ENVIRONMENTS},
    "cleo": {"read approve": ENVIRONMENTS},
    "alertmanager": {"abort": PRODUCTION},
    "staging-alerts": {"abort": ("staging",)},
}
# These callers only send alerts.
MONITORS = ("alertmanager", "staging-alerts")
# A policy can list these callers as checks. The first has a service token, and the second is a person with a token.
CHECKS = SERVICE_CHECK, TOKEN_USER = ("evals", "cleo")
# These callers sign in with SSO. The others have tokens.
PEOPLE = ("ada", "ben", "contractor", "oncall")
# These people have a single binding, which covers all environments and can be replaced.
REBOUND = ("ada", "oncall")


def is_granted(caller: str, permission: str, *environments: str) -> bool:
    granted = {env for names, scope in GRANTS[caller].items() if permission in names.split() for env in scope}
    if permission == "read":
        granted = {inherited for env in granted for inherited in LOOKUP_ORDER[env]}
    return granted.issuperset(environments)


def display_name(caller: str) -> str:
    """Returns the name under which the product lists a caller."""
    if caller in PEOPLE:
        return f"{caller}@example.com"
    return "bootstrap" if caller == "admin" else caller


class Place(NamedTuple):
    namespace: str
    environment: str
    key: str

    def lookup_order(self) -> list["Place"]:
        return [self._replace(environment=environment) for environment in LOOKUP_ORDER[self.environment]]

    def parent(self) -> "Place | None":
        return next(iter(self.lookup_order()[1:]), None)

    def rollout_entry(self) -> "Place":
        return self._replace(key=f"rollout/{self.key}")


PLACES = [Place(namespace, env, key) for namespace in NAMESPACES for env in ENVIRONMENTS for key in KEYS]


def prompt(text: str) -> dict[str, Any]:
    return {"messages": [{"role": "user", "content": text}]}


# The applications fail to parse this limit, and fail to render this prompt.
UNUSABLE: dict[str, Any] = {LIMIT: -1, PROMPT: prompt("{{qestion}}")}
# Jobs run an older version of the application, so they also reject these values.
TOO_NEW: dict[str, Any] = {LIMIT: 999, PROMPT: prompt("{{question}} {{tone}}")}
# What the long-lived applications pass to a prompt.
VARIABLES: dict[str, Any] = {"question": "Hi", "tone": "polite"}
