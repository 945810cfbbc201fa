"""Tests for programs that patch themselves with gevent, and for interpreter exit."""

from __future__ import annotations

import signal
import time

import pytest
from deployment import Deployment
from launcher import TIMEOUT, until

WITH_THREADS = ["scenarios"]
WITH_GEVENT = ["gevent.monkey", "--module", "scenarios"]

both_modes = pytest.mark.parametrize(
    "command", [WITH_THREADS, WITH_GEVENT], ids=["threads", "gevent"]
)


@pytest.mark.parametrize(
    "scenario",
    [
        "waits_do_not_block_greenlets",
        "slow_parse_does_not_block_greenlets",
        "callbacks_can_use_application_sockets",
        "log_handlers_can_use_application_sockets",
        "parse_can_use_application_sockets",
        "parse_can_refresh_and_close_its_config",
        "parse_can_read_its_config",
        "greenlets_can_refresh_and_close_during_parse",
        "forked_child_parses_its_own_updates",
        "parse_runs_if_sleep_is_not_patched",
        "callback_can_close_config",
        "start_raises_errors",
        "starts_from_cache_file",
        "subprocess_does_not_disturb_config",
        "background_threads_import_nothing",
        "close_releases_resources",
        "close_releases_hubs_and_loops",
    ],
)
def test_gevent(deployment: Deployment, scenario: str) -> None:
    assert "Traceback" not in deployment.run(*WITH_GEVENT, scenario)


def test_plain_threads_import_nothing(deployment: Deployment) -> None:
    assert "Traceback" not in deployment.run(*WITH_THREADS, "plain_threads_import_nothing")


@both_modes
def test_exit_sends_last_report(deployment: Deployment, command: list[str]) -> None:
    assert "Traceback" not in deployment.run(*command, "fail_to_render")
    assert deployment.client_states() == []
    (departed,) = deployment.client_list()["departed"]
    assert [failure["key"] for failure in departed["render_failures"]] == ["prompt/support"]


@both_modes
@pytest.mark.parametrize("scenario", ["track_and_terminate", "track_and_terminate_during_import"])
def test_sigterm_sends_last_report(
    deployment: Deployment, command: list[str], scenario: str
) -> None:
    deployment.start_guarded_rollout()
    process = deployment.start(*command, scenario)
    assert process.child is not None
    assert process.child.wait(TIMEOUT) == -signal.SIGTERM
    assert (process.log.read_text(), deployment.client_states()) == ("", [])
    until(lambda: deployment.evidence()["candidate_uses"] == 1, "the evidence")


@both_modes
def test_exit_waits_for_flush_timeout(deployment: Deployment, command: list[str]) -> None:
    assert "Traceback" not in deployment.run(*command, "fail_to_render_with_frozen_node")
    finished_at = float((deployment.directory / "finished-at").read_text())
    assert 1.9 < time.monotonic() - finished_at < 9
