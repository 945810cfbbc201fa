"""The pools that requests draw from. They are small and shared, so that unrelated requests meet by chance."""

from dataclasses import dataclass, field, replace
from random import Random
from typing import Any, TypeVar

from scenarios import Scenario

T = TypeVar("T")

NAMESPACES = ["shop"] * 5 + ["shop/eu"]
SECRET_KEYS = ["API_KEY", "db/password"]
PLAIN_KEYS = ["limit", "alias", "model/chat"]
# Only a hidden environment starts with these.
RARE_NAMESPACES = ["shop/acme", "blog"]
RARE_KEYS = ["model/large", "STRIPE_KEY", "limits/chat", "limits/SIGNING_KEY"]

# Secrets, plaintext values, guesses and search terms all come from this list.
STRINGS = ["sk-alpha-0123456789abcdefghij", "sk-beta", "chat", "large", "ops@example.com", ""]
COMMENTS = ["routine", "incident 12", "for acme"]


def deployment(model: str, variable: str) -> list[Any]:
    return [{"model_name": "chat", "litellm_params": {"model": model, "api_key": f"os.environ/{variable}"}}]


DEPLOYMENTS = [
    deployment("openai/gpt-4o", "API_KEY"),
    deployment("anthropic/claude", "API_KEY"),
    deployment("openai/gpt-4o", "STRIPE_KEY"),
]

STRING_KEYWORDS: dict[str, list[Any]] = {
    "pattern": ["^sk-", "^sk-a", "a$", "[0-9]", "^[a-z]*$"],
    "enum": [STRINGS[:2], STRINGS[1:4]],
    "const": STRINGS[:3],
    "minLength": [1, 6, 16],
    "maxLength": [4, 7, 16],
    "format": ["email", "uri"],
}
NUMBER_KEYWORDS: dict[str, list[Any]] = {"maximum": [1, 2], "minimum": [2], "enum": [[1, 2]], "type": ["integer"]}
REFERENCE = {"x-entry": "model/"}
OPTIONAL_REFERENCE = {"x-entry": "limits/", "x-entry-optional": True}


@dataclass(frozen=True)
class Place:
    namespace: str
    key: str
    environment: str

    @property
    def scope(self) -> dict[str, str]:
        return {"namespace": self.namespace, "env": self.environment}

    @property
    def target(self) -> dict[str, str]:
        return {**self.scope, "key": self.key}


@dataclass
class Hints:
    """What exists in the stores. Requests that refer to it are more likely to succeed."""

    rollouts: list[Place] = field(default_factory=list)
    # The key of each place is the placeholder of the proposal's ID.
    proposals: list[Place] = field(default_factory=list)
    # Placeholders.
    revisions: list[str] = field(default_factory=list)
    write_count: int = 0
    succeeded_routes: set[str] = field(default_factory=set)


@dataclass
class Choices:
    """The random choices for one request."""

    scenario: Scenario
    hints: Hints
    # Chooses what to do.
    shape: Random
    # Chooses values and comments. Two requests with equal `shape` generators differ only in those.
    content: Random
    # Most requests are about the same entry as the previous one.
    place: Place
    # The environments that the request can use besides that of `place`.
    environments: list[str]
    caller: str = ""

    def pick(self, *options: T) -> T:
        return self.shape.choice(options)

    def chance(self, probability: float) -> bool:
        return self.shape.random() < probability

    def maybe(self, value: T, probability: float = 0.3) -> T | None:
        return value if self.chance(probability) else None

    def environment(self) -> str:
        return self.pick(*self.environments)

    def other_environment(self) -> str:
        return self.pick(*[name for name in self.environments if name != self.place.environment] or ["base"])

    def key(self) -> str:
        return self.pick(*SECRET_KEYS, *PLAIN_KEYS, *PLAIN_KEYS, self.pick(*RARE_KEYS))

    def places(self) -> list[Place]:
        """Returns the current entry, and sometimes others in its namespace and environment."""
        keys = [self.place.key, *(self.key() for _ in range(self.pick(0, 0, 1, 2)))]
        return [replace(self.place, key=key) for key in dict.fromkeys(keys)]

    def imported_places(self) -> list[Place]:
        """Imports a secret by itself. An import withdraws earlier ones by ID, and the IDs are random for secrets."""
        if is_secret(self.place.key):
            return [self.place]
        return [place for place in self.places() if not is_secret(place.key)]

    def layers(self) -> str:
        return self.pick(self.place.namespace, self.place.namespace, "shop/eu,shop")

    def version(self) -> int:
        return self.pick(1, 1, 2, 2, 3, 4)

    def revision(self) -> str:
        revisions = self.hints.revisions
        return self.pick(*revisions[-4:]) if self.chance(0.6) else self.pick(*revisions)

    def rollout(self) -> Place:
        known = [place for place in self.hints.rollouts if place.environment in self.environments]
        own = [place for place in known if place.environment == self.place.environment]
        return self.pick(*own or known) if known and self.chance(0.9) else self.place

    def proposal(self) -> Place:
        known = [place for place in self.hints.proposals if place.environment in self.environments]
        if not known:
            return replace(self.place, key="unknown")
        return self.pick(*known[-2:]) if self.chance(0.8) else self.pick(*known)

    def client_id(self) -> str:
        # A node lists only the latest of the reports that have the same ID.
        return f"{self.caller}-{self.pick(1, 2)}"

    def comment(self) -> str:
        return self.content.choice(COMMENTS)

    def value(self, key: str) -> Any:
        if is_secret(key):
            return self.content.choice(STRINGS)
        # A promotion from a hidden environment is only possible if the values are equal.
        source = self.content if self.chance(0.5) else self.shape
        if key.startswith("limit"):
            return source.choice([1, 2, 3])
        if key.startswith("model/"):
            return source.choice(DEPLOYMENTS)
        return source.choice(STRINGS[1:4])

    def secret_flag(self, key: str) -> bool | None:
        return self.maybe(True, 0.8) if is_secret(key) else None

    def schema(self) -> Any:
        keywords = NUMBER_KEYWORDS if self.place.key.startswith("limit") else STRING_KEYWORDS

        def keyword() -> dict[str, Any]:
            name = self.pick(*keywords)
            return {name: self.pick(*keywords[name])}

        combined = self.pick({"not": keyword()}, {"anyOf": [keyword(), keyword()]})
        # By design, an optional reference depends on the keys of every environment.
        reference = REFERENCE if self.scenario.hidden else self.pick(REFERENCE, OPTIONAL_REFERENCE)
        return self.pick(keyword(), keyword() | keyword(), keyword() | keyword() | keyword(), combined, reference)

    def schema_place(self) -> Place:
        """Returns a place whose schema usually applies to the current entry, directly or through a wildcard."""
        namespace, key = self.place.namespace, self.place.key
        key_pattern = key[: key.rfind("/") + 1] + "*"
        return replace(
            self.place,
            namespace=self.pick(namespace, "shop/*") if "/" in namespace else namespace,
            key=self.pick(key, key, key, key, key_pattern),
        )


def is_secret(key: str) -> bool:
    return key in SECRET_KEYS or key.endswith("_KEY")
