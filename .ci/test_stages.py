"""Tests that a run passes only if every stage did its work."""

import os
import subprocess
from pathlib import Path

import pytest

MAKEFILE = """
good: ; @echo fine
bad: ; @false
partial: ; @echo "skipped: advisory check"
unsupported: ; @echo "error: cannot run containers on this host"; false
"""


@pytest.mark.parametrize(
    ("stage", "allowed", "result"),
    [
        ("good", "", "passed"),
        ("bad", "bad", "FAILED"),
        ("partial", "", "FAILED"),
        ("partial", "unsupported", "FAILED"),
        ("partial", "unsupported partial", "incomplete"),
        ("unsupported", "", "FAILED"),
        ("unsupported", "unsupported", "incomplete"),
    ],
)
def test_result(tmp_path: Path, stage: str, allowed: str, result: str) -> None:
    (tmp_path / "Makefile").write_text(MAKEFILE)
    command = [str(Path(__file__).with_name("stages")), f"{stage} good"]
    environment = {"PATH": os.environ["PATH"], "ALLOW_SKIPS": allowed}
    run = subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)  # noqa: S603
    assert f"<== make {stage}: {result}" in run.stdout
    assert "<== make good: passed" in run.stdout
    assert run.returncode == int(result == "FAILED")
