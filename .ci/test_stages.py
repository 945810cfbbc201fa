"""Tests that a run passes only if every stage did its work."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[1]
MAKEFILE = """
good: ; @echo fine
bad: ; @false
partial: ; @echo "skipped: advisory check"
unsupported: ; @echo "error: cannot run containers on this host"; false
"""


def run_stages(directory: Path, makefile: str, stages: str, allowed: str = "") -> "subprocess.CompletedProcess[str]":
    (directory / "Makefile").write_text(makefile)
    command = [str(ROOT / ".ci/stages"), stages]
    environment = {"PATH": os.environ["PATH"], "ALLOW_SKIPS": allowed}
    return subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)  # noqa: S603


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
    run = run_stages(tmp_path, MAKEFILE, f"{stage} good", allowed)
    assert f"<== make {stage}: {result}" in run.stdout
    assert "<== make good: passed" in run.stdout
    assert run.returncode == int(result == "FAILED")


def pytest_stage(directory: Path, configuration: Path, source: str, options: str = "") -> str:
    """Runs a passing test and `source` as a stage that is allowed to skip, and returns the stage's output."""
    (directory / "test_good.py").write_text("def test_good(): pass")
    (directory / "test_other.py").write_text(f"import pytest\n{source}")
    command = f"{sys.executable} -Bm pytest -q -p no:cacheprovider -c {configuration} --rootdir=. {options} ."
    return run_stages(directory, f"tests: ; @{command}", "tests", allowed="tests").stdout


@pytest.mark.parametrize("options", ["--disable-plugin-autoload", "--numprocesses=1"])
def test_every_kind_of_pytest_skip_counts(tmp_path: Path, options: str) -> None:
    (tmp_path / "test_module.py").write_text("import pytest\npytest.importorskip('absent', reason='no module')")
    source = """
@pytest.mark.skip(reason="no root")
def test_mark(): pass
def test_call(): pytest.skip("no helm")
@pytest.mark.xfail
def test_xfail(): assert False
def test_subtest(subtests):
    with subtests.test(): pytest.skip("no disk")
"""
    output = pytest_stage(tmp_path, ROOT / "pytest.ini", source, options)
    assert "<== make tests: incomplete" in output
    assert {line.removeprefix("skipped: ") for line in output.splitlines() if line.startswith("skipped: ")} == {
        "test_module.py: no module",
        "test_other.py::test_mark: no root",
        "test_other.py::test_call: no helm",
        "test_other.py::test_xfail: expected to fail",
        "test_other.py::test_subtest: no disk",
    }


def test_deselected_tests_are_not_skips(tmp_path: Path) -> None:
    output = pytest_stage(tmp_path, ROOT / "pytest.ini", "def test_other(): pytest.skip()", "-k good")
    assert "<== make tests: passed" in output


def pytest_configurations() -> list[str]:
    """A run uses only the nearest configuration file, so each one must load the plugin."""
    command = ["git", "grep", "--untracked", "-lE", r"^\[(tool[.:])?pytest", "--", "*.ini", "*.toml", "*.cfg"]
    return subprocess.check_output(command, cwd=ROOT, text=True).split()  # noqa: S603


@pytest.mark.parametrize("configuration", pytest_configurations())
def test_every_pytest_configuration_reports_skips(tmp_path: Path, configuration: str) -> None:
    output = pytest_stage(tmp_path, ROOT / configuration, "def test_other(): pytest.skip()")
    assert "<== make tests: incomplete" in output
