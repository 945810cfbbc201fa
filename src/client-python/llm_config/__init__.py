"""Python client for LLM Config Manager.

The client discovers the leader, retries safely, provides monotonic reads, and watches changes
without gaps or duplicates. `LiveConfig` keeps a namespace in memory and can start from a cache file
when the cluster is unreachable.

    from llm_config import Client, LiveConfig

    client = Client("http://127.0.0.1:8080,http://127.0.0.1:8081")
    client.set("shop/assistant", "temperature", 0.2, env="production")
    with LiveConfig(client, "shop/assistant", env="production") as live:
        print(live.values["temperature"])

Use `AsyncClient` and `AsyncLiveConfig` with asyncio or trio.

The exception class indicates whether a failed write was applied. After `Rejected` or `NotSent` it
was not applied. After `OutcomeUnknown` it may have been.
"""

from ._snapshot import Snapshot
from ._version import __version__
from .aio import AsyncClient, AsyncWatch
from .client import Client, Watch
from .errors import (
    Banned,
    CacheError,
    Closed,
    IdempotencyKeyReused,
    InvalidArgument,
    InvalidOption,
    LlmConfigError,
    NotFound,
    NotSent,
    OutcomeUnknown,
    ParseError,
    PayloadTooLarge,
    PermissionDenied,
    Rejected,
    RevisionCompacted,
    RolloutConflict,
    SchemaViolation,
    SecretsUnavailable,
    StorageFull,
    Unauthenticated,
    VersionConflict,
)
from .live import AsyncLiveConfig, LiveConfig
from .models import (
    Approval,
    Change,
    ChangeCondition,
    ChangeOperation,
    Diff,
    Entry,
    Evidence,
    NamespaceCount,
    Page,
    Resolved,
    Review,
    Rollout,
    RolloutResult,
    Schema,
    TxnOpResult,
    TxnResult,
    WatchEvent,
)
from .options import TLS, Options, ReadOptions
from .prompt import Prompt, PromptParts
from .tenants import AsyncLiveTenants, LiveTenants
from .txn import Ops, Txn

__all__ = [
    "TLS",
    "Approval",
    "AsyncClient",
    "AsyncLiveConfig",
    "AsyncLiveTenants",
    "AsyncWatch",
    "Banned",
    "CacheError",
    "Change",
    "ChangeCondition",
    "ChangeOperation",
    "Client",
    "Closed",
    "Diff",
    "Entry",
    "Evidence",
    "IdempotencyKeyReused",
    "InvalidArgument",
    "InvalidOption",
    "LiveConfig",
    "LiveTenants",
    "LlmConfigError",
    "NamespaceCount",
    "NotFound",
    "NotSent",
    "Ops",
    "Options",
    "OutcomeUnknown",
    "Page",
    "ParseError",
    "PayloadTooLarge",
    "PermissionDenied",
    "Prompt",
    "PromptParts",
    "ReadOptions",
    "Rejected",
    "Resolved",
    "Review",
    "RevisionCompacted",
    "Rollout",
    "RolloutConflict",
    "RolloutResult",
    "Schema",
    "SchemaViolation",
    "SecretsUnavailable",
    "Snapshot",
    "StorageFull",
    "Txn",
    "TxnOpResult",
    "TxnResult",
    "Unauthenticated",
    "VersionConflict",
    "Watch",
    "WatchEvent",
    "__version__",
]
