"""What users ask for. `model.py` says what each action means, and `interfaces.py` how to perform it."""

from dataclasses import KW_ONLY, dataclass, fields, replace
from typing import Any, Literal, TypeVar

from world import Place


@dataclass(kw_only=True)
class Action:
    by: str = "admin"
    via: str = "cli"

    def __str__(self) -> str:
        """Returns the Python expression for `known.py`."""
        arguments = []
        for field in sorted(fields(self), key=lambda field: bool(field.kw_only)):
            value = getattr(self, field.name)
            text = f"Place{tuple(value)}" if isinstance(value, Place) else repr(value)
            text = str(value) if isinstance(value, Action) else text
            if not field.kw_only:
                arguments.append(text)
            elif value != field.default:
                arguments.append(f"{field.name}={text}")
        return f"{type(self).__name__}({', '.join(arguments)})"


@dataclass(kw_only=True)
class Write(Action):
    # If set, the write is proposed, and later actions refer to the proposal by this title.
    propose: str = ""
    bypass: bool = False
    # Whether the user confirms a conflict, or overrides a rollout's pause.
    force: bool = False
    # Whether the user previews the write first, with `--dry-run` and with a plan.
    preview: bool = False
    # Whether the write has the fingerprint from the latest `Plan`.
    planned: bool = False


@dataclass
class EntryWrite(Write):
    place: Place

    @property
    def scope(self) -> tuple[str, str]:
        return self.place.namespace, self.place.environment


@dataclass
class BulkWrite(Write):
    scope: tuple[str, str]


@dataclass
class Set(EntryWrite):
    value: Any
    secret: bool | None = None


class Delete(EntryWrite):
    pass


@dataclass
class Rollback(EntryWrite):
    # `None` undoes the entry's latest version.
    version: int | None


@dataclass
class Txn(BulkWrite):
    # `None` deletes the key.
    values: dict[str, Any]
    _: KW_ONLY
    # How many new entries the transaction writes first, in the same environment of the namespace `FILLER`.
    filler: int = 0


@dataclass
class Import(BulkWrite):
    # The file's content, or the environment whose export is imported.
    source: dict[str, Any] | str
    replace: bool = False
    _: KW_ONLY
    # Whether the content is written as a `.env` file instead of JSON.
    dotenv: bool = False
    detect_secrets: bool = False
    allow_empty: bool = False


@dataclass
class PromoteFrom(BulkWrite):
    """Promotes the values of the environment `source`. Without `keys`, promotes all of them."""

    source: str
    keys: tuple[str, ...] = ()
    prune: bool = False
    _: KW_ONLY
    exclude: tuple[str, ...] = ()
    accept_routine: bool = False


@dataclass
class Revert(EntryWrite):
    """Undoes the whole revision that wrote this version. `None` stands for the start of the entry's rollout."""

    version: int | None


@dataclass
class RevertTo(BulkWrite):
    """Returns to the point right after a revision, which is identified as in `Revert`."""

    place: Place
    version: int | None
    keys: tuple[str, ...] = ()
    _: KW_ONLY
    # Whether the plan restores the unlisted secrets that were rotated since, instead of skipping them.
    restore_rotated: bool = False


UNDOING = (Rollback, Revert, RevertTo)
AnyAction = TypeVar("AnyAction", bound=Action)


def with_implied_options(action: AnyAction) -> AnyAction:
    """`force` implies `restore_rotated`, unless a fingerprint limits it to the plan that the user reviewed."""
    if isinstance(action, RevertTo) and action.force and not action.planned:
        return replace(action, restore_rotated=True)
    return action


@dataclass
class Start(EntryWrite):
    """Starts a rollout that ends at 100% and aborts on the alert `Errors`."""

    value: Any
    percent: int = 50
    timed: bool = False
    # These users receive the candidate at any percentage.
    users: tuple[str, ...] = ()
    _: KW_ONLY
    guarded: bool = False


class Advance(EntryWrite):
    pass


class Pause(EntryWrite):
    pass


@dataclass
class Resume(EntryWrite):
    _: KW_ONLY
    # The names of the tokens whose clients the rest of the rollout ignores.
    ignore: tuple[str, ...] = ()


class Promote(EntryWrite):
    pass


class Abort(EntryWrite):
    pass


ROLLOUT_ACTIONS = (Start, Advance, Pause, Resume, Promote, Abort)


@dataclass
class Plan(Action):
    """Saves a plan, so that other actions can happen before it is applied."""

    write: EntryWrite | BulkWrite


@dataclass
class History(Action):
    scope: tuple[str, str]


@dataclass
class Alert(Action):
    scope: tuple[str, str]
    name: str = "Errors"


@dataclass
class Approve(Action):
    title: str


@dataclass
class Decline(Action):
    title: str


@dataclass
class Protect(Action):
    """Sets an approval policy. Zero approvals delete the policy."""

    namespace: str
    approvals: int
    bypass: bool = False
    environment: str = "production"
    _: KW_ONLY
    checks: tuple[str, ...] = ()


@dataclass
class ForgetCheck(Action):
    """Makes a name a check only under the policies that list it now."""

    name: str


@dataclass
class Schema(Action):
    """Sets a maximum for `limit`, or deletes the schema."""

    namespace: str
    maximum: int | None


@dataclass
class SecretSchema(Action):
    """Sets a schema for `api-key` that accepts every string."""

    namespace: str


@dataclass
class PutRole(Action):
    """Puts a caller's first role again, unchanged."""

    caller: str


@dataclass
class PutBinding(Action):
    """Binds one of the `REBOUND` users to the `viewer` role, or to their original role."""

    user: str
    is_viewer: bool = False


@dataclass
class Block(Action):
    user: str


@dataclass
class Unblock(Action):
    user: str


@dataclass
class Reveal(Action):
    place: Place


@dataclass
class Erase(Action):
    """Erases the values of an entry's old versions."""

    place: Place


@dataclass
class Browse(Action):
    """Reads an entry in several ways without `reveal`."""

    place: Place


class ClientAction(Action):
    """Concerns the jobs or the worker."""


@dataclass
class Job(ClientAction):
    """Opens a live config with a new application token, serves one request, and closes it immediately."""

    scope: tuple[str, str]
    user: str


@dataclass
class IssueToken(ClientAction):
    """Starts the worker with a new token, or replaces its revoked token."""

    name: str


class RevokeToken(ClientAction):
    """Locks out the worker."""


class LateReport(ClientAction):
    """Reports with the revoked token that the worker rejects every rollout. Succeeds if the node responds with 401."""


@dataclass(kw_only=True)
class AwaitClients(ClientAction):
    """Runs `clients --wait`."""

    fail_on_locked_out: bool = False
    # What to pass to `--ignore-token`: the name or ID of the worker's token, or the name of another token.
    ignore: Literal["name", "id", "other"] | None = None

    @property
    def ignores_worker(self) -> bool:
        return self.ignore in ("name", "id")


class Wait(Action):
    """Lets the duration of one timed rollout step pass."""


class Overflow(Action):
    """Writes to the namespace `NEIGHBOR` until every earlier revision has left the change log."""


class Restart(Action):
    pass


class Backup(Action):
    pass


class Restore(Action):
    pass
