"""Predicts whether a prompt's candidate would fail to render, from the variables of earlier renders.

Without this check, a rarely used prompt could complete its rollout without a single render.
Requests record variable names from any thread, without a lock.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from ._layers import Address, Item
from ._share import Candidate
from ._table import Table
from .errors import ParseError
from .prompt import Prompt, WrongValues

NAMES_MAX = 256
PROMPTS_MAX = 4096


@dataclass(slots=True)
class _Usage:
    #: The names supplied to successful renders. Once it exceeds `NAMES_MAX`, it is incomplete.
    names: set[str]
    #: The tenant of the last render.
    tenant: str
    #: Whether a chat prompt was rendered. A chat candidate can then replace a text prompt.
    accepts_chat: bool = False


class _Verdict(NamedTuple):
    #: The stable entry, the candidate, the number of names that were checked and `accepts_chat`.
    inputs: tuple[Item, Candidate, int, bool]
    error: Exception | None


class Predictions:
    """The variables that an application supplies to each prompt. `notify` announces new names."""

    def __init__(self, notify: Callable[[], None]) -> None:
        self._notify = notify
        # By the stable value's layer (None if layers are not used) and key.
        self._usages: dict[tuple[str | None, str], _Usage] = {}
        self._verdicts: dict[Address, _Verdict] = {}

    def record(
        self, tenant: str, prompt: tuple[str | None, str], values: Mapping[str, Any], is_chat: bool
    ) -> None:
        """Remembers a successful render. No prediction for the rendered version survives that."""
        usage = self._usages.get(prompt)
        if usage is None and len(self._usages) >= PROMPTS_MAX:
            return
        if usage is not None:
            usage.tenant = tenant
            is_known = values.keys() <= usage.names and (usage.accepts_chat or not is_chat)
            if is_known or len(usage.names) > NAMES_MAX:
                return
        names = set(list(values)[: NAMES_MAX + 1])
        # Another thread may add the same prompt, and must never see it without its names.
        usage = self._usages.setdefault(prompt, _Usage(names, tenant, is_chat))
        usage.names.update(names)
        if is_chat:
            usage.accepts_chat = True
        self._notify()

    def failures(self, table: Table[Any]) -> list[tuple[Candidate, Exception]]:
        """Returns the candidates that would fail to render, with their errors."""
        if not self._usages:
            return []
        failures = []
        verdicts = {}
        for tenant, candidate, ((namespace, _, key), stable) in table.candidates():
            usage = self._usages.get((namespace if candidate.layer else None, key))
            if usage is None or len(usage.names) > NAMES_MAX:
                continue
            inputs = stable, candidate, len(usage.names), usage.accepts_chat
            verdict = self._verdicts.get(candidate.address)
            if verdict is None or verdict.inputs != inputs:
                verdict = _Verdict(inputs, _error(stable.value, candidate, usage))
            verdicts[candidate.address] = verdict
            # The shared layers may only parse together with a tenant's values.
            readers = tenant, usage.tenant
            if verdict.error and any(table.accepts(name, candidate) for name in readers):
                failures.append((candidate, verdict.error))
        self._verdicts = verdicts
        return failures


def _error(stable: Any, candidate: Candidate, usage: _Usage) -> Exception | None:
    """Renders a candidate with the supplied names, and those that the stable prompt requires."""
    names = usage.names.copy()

    def render(value: Any) -> Exception | None:
        as_text = isinstance(stable, str) and (isinstance(value, str) or not usage.accepts_chat)
        try:
            prompt = Prompt._of_entry({candidate.key: value}, "", candidate.key, None, None)
            prompt._try_names(names, as_text)
        except (ParseError, TypeError, RecursionError) as error:
            # A traceback would keep the live config alive.
            error.__context__ = None
            return error.with_traceback(None)
        return None

    while isinstance(stable_error := render(stable), WrongValues):
        names.add(stable_error._missing)
        if len(names) > NAMES_MAX:
            return None
    # As in a real render, the candidate isn't blamed if the stable prompt fails too.
    return None if stable_error else render(candidate.value)
