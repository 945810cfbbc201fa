"""The body of a multi-tenant cache file. The Node SDK uses the same format.

Each distinct layer is stored once, and is referenced by its index:

    {"revision": N, "shared": LAYER,
     "layers": [[[NAMESPACE, ENV, KEY, JSON_TEXT, VERSION, ROLLOUT_ID], ...], ...],
     "tenants": [[NAME, LAYER, null | [LAYER, SHARED_LAYER, REVISION, CLUSTER]], ...],
     "rollout_users": [[LAYER, ROW, [USER, ...]], ...],
     "guarded_rollouts": [[LAYER, ROW], ...],
     "secrets": [[LAYER, ROW], ...]}

The last item of a tenant is its last valid state. The last three fields are optional. They are
separate from the rows, because a reader rejects a longer row. A withheld secret is `null`.
"""

from __future__ import annotations

import json
from typing import Any

from .. import _json
from .._frozen import freeze
from .._layers import EMPTY, SHARED, UNKNOWN, Item, Layer, State
from .._table import Saved
from ..errors import CacheError


def encode(saved: Saved) -> bytes:
    """Serializes the tenants. Raises `CacheError` if a value isn't JSON serializable."""
    indexes: dict[int, int] = {}
    layers: list[Any] = []
    users: list[Any] = []
    guarded: list[tuple[int, int]] = []
    secrets: list[tuple[int, int]] = []

    def index(layer: Layer) -> int:
        if id(layer) not in indexes:
            # An unknown value is overridden, and a restored table is reloaded before it changes.
            known = [(at, item) for at, item in layer.items() if item.value is not UNKNOWN]
            if not all(item.text for _, item in known):
                raise CacheError(
                    "failed to write cache file: a number is not JSON serializable; "
                    "pass parse_float=Decimal to the client"
                )
            indexes[id(layer)] = len(layers)
            for row, (_, item) in enumerate(known):
                if item.rollout_users:
                    users.append((len(layers), row, item.rollout_users))
                if item.rollout_guarded:
                    guarded.append((len(layers), row))
                if item.secret:
                    secrets.append((len(layers), row))
            layers.append([(*at, item.text, item.version, item.rollout_id) for at, item in known])
        return indexes[id(layer)]

    tenants = [
        (name, index(own), valid and (index(valid.own), index(valid.shared), *valid[2:4]))
        for name, (own, valid) in saved.tenants.items()
    ]
    document = {"revision": saved.revision, "shared": index(saved.shared), "layers": layers}
    if users:
        document["rollout_users"] = users
    if guarded:
        document["guarded_rollouts"] = guarded
    if secrets:
        document["secrets"] = secrets
    return json.dumps({**document, "tenants": tenants}, separators=(",", ":")).encode()


def decode(parse_float: _json.ParseFloat | None, body: bytes, cluster: str) -> Saved:
    """Parses the output of `encode`. Raises `ValueError` for any other document."""
    try:
        document = _json.load_object(body)
        layers = [
            {
                (namespace, env, key): Item(
                    freeze(_json.loads(text, parse_float)), version, rollout_id, _text=text
                )
                for namespace, env, key, text, version, rollout_id in layer
            }
            for layer in document["layers"]
        ]

        def item_at(layer: int, row: int) -> Item:
            namespace, env, key, *_ = document["layers"][layer][row]
            return layers[layer][namespace, env, key]

        for layer, row, users in document.get("rollout_users", ()):
            item_at(layer, row).rollout_users = tuple(users)
        for layer, row in document.get("guarded_rollouts", ()):
            item_at(layer, row).rollout_guarded = True
        for layer, row in document.get("secrets", ()):
            item_at(layer, row).secret = True
        tenants: dict[str, tuple[Layer, State | None]] = {SHARED: (EMPTY, None)}
        for name, own, valid in document["tenants"]:
            state = valid and State(layers[valid[0]], layers[valid[1]], *valid[2:])
            tenants[name] = layers[own], state
        return Saved(layers[document["shared"]], tenants, int(document["revision"]), cluster)
    except (LookupError, TypeError, ValueError):
        raise ValueError("file is corrupt: invalid tenant list") from None
