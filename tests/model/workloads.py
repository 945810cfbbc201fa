"""Runs the applications that have their own tokens: the jobs, the worker and the partner. See `world.py`."""

import json
from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from launcher import private_file
from llm_config import Client, LiveConfig, LlmConfigError, Options
from world import API_KEY, LAYERS, LIMIT, PARTNER, PROMPT, TOO_NEW, UNUSABLE, WORKER


def values_for(live: LiveConfig[Any], user: str | None) -> dict[str, Any]:
    """Returns a user's values as plain JSON data."""
    return dict(json.loads(json.dumps(live.snapshot_for(user).values, default=dict)))


def parse_in_job(values: Mapping[str, Any]) -> Mapping[str, Any]:
    if values.get(LIMIT) in (UNUSABLE[LIMIT], TOO_NEW[LIMIT]):
        raise ValueError("the limit is not supported")
    return values


class Workloads:
    """Everything stops when `stack` is closed."""

    def __init__(self, stack: ExitStack, directory: Path, endpoints: list[str]) -> None:
        self.stack = stack
        self.directory = directory
        self.endpoints = endpoints
        self.partner: LiveConfig[Any] | None = None
        self.worker: LiveConfig[Any] | None = None
        self.worker_stack = stack.enter_context(ExitStack())
        self.worker_token_id = ""
        # The latest job's values and request, or its error.
        self.job_result: dict[str, Any] = {}

    def open(self, stack: ExitStack, name: str, view: tuple[str, str], **options: Any) -> LiveConfig[Any]:
        """Opens a live config with the token in `NAME.token`."""
        namespace, environment = view
        token_file = self.directory / f"{name}.token"
        client = stack.enter_context(Client(Options(endpoints=self.endpoints, token_file=token_file)))
        layers = ",".join(LAYERS[namespace])
        return stack.enter_context(LiveConfig(client, layers, env=environment, name=name, **options))

    def start_partner(self) -> None:
        self.partner = self.open(self.stack, "partner", PARTNER, reveal=True)

    def run_job(self, namespace: str, environment: str, user: str) -> None:
        try:
            with ExitStack() as stack:
                live = self.open(stack, "job", (namespace, environment), parse=parse_in_job, secrets=[API_KEY])
                self.job_result = values_for(live, user)
                if PROMPT in self.job_result:
                    self.job_result[PROMPT] = live.prompt(PROMPT, user).request(question="Hi")
        except LlmConfigError as error:
            self.job_result = {"error": repr(error)}

    def deploy_token(self) -> None:
        """Writes the token from `worker.json` to the worker's token file, and starts the worker if necessary."""
        created = json.loads((self.directory / "worker.json").read_text())
        self.worker_token_id = created["id"]
        private_file(self.directory / "worker.token", created["token"])
        if self.worker is None:
            self.worker = self.open(self.worker_stack, "worker", WORKER, secrets=[API_KEY])

    def stop_worker(self) -> None:
        self.worker_stack.close()
        self.worker = None
