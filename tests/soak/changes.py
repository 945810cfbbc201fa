"""Changes values through writes, secret rotations, proposals and rollouts, and checks what each SDK serves."""

import itertools
import time
from collections import Counter
from collections.abc import Iterator, Sequence

from assignment import receives_candidate
from llm_config import Txn

from .applications import Application
from .cluster import SoakCluster

LAYERS = ["shop", "protected"]
ENV = "production"
USERS = [f"user-{number}" for number in range(20)]
# The SDKs leave an unresponsive node within 12 seconds, and retry at most 15 seconds apart.
CONVERGENCE_SECONDS = 30
# Timed steps wait 35 seconds after each node failure.
PROMOTION_SECONDS = 300


class Changes:
    def __init__(self, cluster: SoakCluster) -> None:
        self._author, self._reviewer = cluster.editor("author"), cluster.editor("reviewer")
        self._expected: dict[str, dict[str, object]] = {user: {} for user in USERS}
        self._script = self._run_script()
        self.counts: Counter[str] = Counter()
        self.slowest_seconds: dict[str, float] = {}
        cluster.cli(f"policy set protected --env {ENV} --approvals 1")
        self._set("model", "initial")
        self._author.set("timed", "model", "initial")

    def step(self, applications: Sequence[Application]) -> None:
        """Makes one change, and waits until every application serves the expected values to every user."""
        change = next(self._script)
        started, pending = time.monotonic(), list(applications)
        while pending:
            time.sleep(0.1)
            for application in pending.copy():
                served = zip(application.values_for(USERS), self._expected.values(), strict=True)
                mismatch = next(((actual, expected) for actual, expected in served if actual != expected), None)
                name, elapsed = application.name, time.monotonic() - started
                self.slowest_seconds[name] = max(self.slowest_seconds.get(name, 0), elapsed)
                if mismatch is None:
                    pending.remove(application)
                elif elapsed > CONVERGENCE_SECONDS:
                    raise AssertionError(f"{name} did not converge: it serves {mismatch[0]}, expected {mismatch[1]}")
        self.counts[change] += 1

    def _expect(self, key: str, value: object, percent: int = 100) -> None:
        for user, values in self._expected.items():
            if receives_candidate(key, user, percent):
                values[key] = value

    def _set(self, key: str, value: object, secret: bool = False) -> None:
        self._author.set("shop", key, value, env=ENV, secret=secret)
        self._expect(key, value)

    def _run_script(self) -> Iterator[str]:
        """Yields the kind of each change after making the change."""
        for number in itertools.count():
            self._set("api-key", f"secret-{number}", secret=True)
            yield "secret rotations"
            self._decide_proposal(number, approve=number % 3 != 2)
            yield "proposals"
            yield from self._manual_rollout(f"model-{number}", promote=number % 2 == 0)
            yield from self._timed_rollout(f"model-{number}")

    def _decide_proposal(self, value: int, approve: bool) -> None:
        txn = Txn()
        txn.success.set("protected", "limit", value, env=ENV)
        proposal = self._author.propose(txn, "Change the limit")
        self._reviewer.decide("protected", proposal.id, approve=approve, env=ENV)
        if approve:
            self._expect("limit", value)

    def _manual_rollout(self, candidate: str, promote: bool) -> Iterator[str]:
        stable = self._expected[USERS[0]]["model"]
        self._author.start_rollout("shop", "model", candidate, env=ENV, steps=[25, 75, 100])
        self._expect("model", candidate, 25)
        yield "rollout steps"
        self._author.advance_rollout("shop", "model", env=ENV)
        self._expect("model", candidate, 75)
        yield "rollout steps"
        finish = self._author.promote_rollout if promote else self._author.abort_rollout
        finish("shop", "model", env=ENV)
        self._expect("model", candidate if promote else stable)
        yield "rollout steps"

    def _timed_rollout(self, candidate: str) -> Iterator[str]:
        """Creates and deletes keys until the leader has promoted a rollout.

        The rollout is outside the applications' layers, because its percentage at any moment is unknown.
        """
        self._author.start_rollout("timed", "model", candidate, steps=[50, 100], every_seconds=2, bake_seconds=2)
        deadline = time.monotonic() + PROMOTION_SECONDS
        while (rollout := self._author.get_rollout("timed", "model")).state != "promoted":
            assert time.monotonic() < deadline, f"a timed rollout was not promoted: {rollout}"
            # Unique keys expose per-key state that is never released.
            key = f"temporary-{self._author.revision}"
            self._set(key, candidate)
            yield "creates"
            self._author.delete("shop", key, env=ENV)
            for values in self._expected.values():
                del values[key]
            yield "deletes"
        assert self._author.get("timed", "model").value == candidate, "a timed rollout's promotion was lost"
        yield "timed rollouts"
