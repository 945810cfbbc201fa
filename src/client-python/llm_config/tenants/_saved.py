"""The body of a multi-tenant cache file. The Node SDK uses the same format.

Each distinct layer is stored once, and is referenced by its index:

    {"revision": N, "shared": LAYER,
     "layers": [[[NAMESPACE, ENV, KEY, JSON_TEXT, VERSION, ROLLOUT_ID], ...], ...],
     "tenants": [[NAME, LAYER, null | [LAYER, SHARED_LAYER, REVISION, CLUSTER]], ...]}

The last item of a tenant is its last valid state.
"""

from __future__ import annotations

import json
from typing import Any, NamedTuple

from .. import _json
from .._frozen import freeze
from ..errors import CacheError
from ._layers import EMPTY, SHARED, Item, Layer, State


class Saved(NamedTuple):
    """The current entries, and each tenant's last valid state."""

    shared: Layer
    tenants: dict[str, tuple[Layer, State | None]]
    revision: int
    cluster: str


def encode(saved: Saved) -> bytes:
    """Serializes the tenants. Raises `CacheError` if a value isn't JSON serializable."""
    indexes: dict[int, int] = {}
    layers: list[Any] = []

    def index(layer: Layer) -> int:
        if id(layer) not in indexes:
            if not all(item.text for item in layer.values()):
                raise CacheError(
                    "failed to write cache file: a number is not JSON serializable; "
                    "pass parse_float=Decimal to the client"
                )
            indexes[id(layer)] = len(layers)
            layers.append([(*address, *item[1:]) for address, item in layer.items()])
        return indexes[id(layer)]

    tenants = [
        (name, index(own), valid and (index(valid.own), index(valid.shared), *valid[2:]))
        for name, (own, valid) in saved.tenants.items()
    ]
    document = {"revision": saved.revision, "shared": index(saved.shared), "layers": layers}
    return json.dumps({**document, "tenants": tenants}, separators=(",", ":")).encode()


def decode(parse_float: _json.ParseFloat | None, body: bytes, cluster: str) -> Saved:
    """Parses the output of `encode`. Raises `ValueError` for any other document."""
    try:
        document = _json.load_object(body)
        layers = [
            {
                (namespace, env, key): Item(freeze(_json.loads(text, parse_float)), text, *numbers)
                for namespace, env, key, text, *numbers in layer
            }
            for layer in document["layers"]
        ]
        tenants: dict[str, tuple[Layer, State | None]] = {SHARED: (EMPTY, None)}
        for name, own, valid in document["tenants"]:
            state = valid and State(layers[valid[0]], layers[valid[1]], *valid[2:])
            tenants[name] = layers[own], state
        return Saved(layers[document["shared"]], tenants, int(document["revision"]), cluster)
    except (LookupError, TypeError, ValueError):
        raise ValueError("file is corrupt: invalid tenant list") from None
