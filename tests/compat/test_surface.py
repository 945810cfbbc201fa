"""Checks that the released API is intact and that the comparison detects breaking changes."""

from pathlib import Path

import accepted
import pytest
import release
from launcher import ROOT
from sdk_surface import rust_libraries
from server_surface import run
from snapshot import RELEASES, breaks, path


def test_released_api_is_intact(tmp_path: Path, node_package: Path, subtests: pytest.Subtests) -> None:
    snapshots = [path(commit, "names").read_text() for commit in RELEASES]
    surfaces = release.surfaces(ROOT, tmp_path, node_package, snapshots)
    for commit, released, current in zip(RELEASES, snapshots, surfaces, strict=True):
        with subtests.test(commit):
            accepted.check(commit, "names", breaks(released, current))


def test_server_library_paths_compile(tmp_path: Path) -> None:
    source, libraries = Path(__file__).with_name("server_paths.rs"), rust_libraries("llm-config-manager")
    run("rustc", source, "--crate-type=lib", "--emit=metadata", "--out-dir", tmp_path, *libraries, cwd=ROOT)


def test_released_alerts_keep_their_runbook_sections() -> None:
    """Installed rules link to the current runbook, even after an alert is renamed or removed."""
    runbook = "docs/operations/runbooks/alerts.md"
    links = run("git", "grep", "-ohE", f"{runbook}#[a-z]+", *RELEASES, "--", "monitoring", "src", cwd=ROOT)
    headings = {f"## {link.partition('#')[2]}" for link in links.split()}
    assert "## servicedown" in headings
    assert headings - set((ROOT / runbook).read_text().lower().splitlines()) == set()


@pytest.mark.parametrize(
    ("subject", "before", "after", "is_break"),
    [
        ("command llm-config get", "command llm-config get", "command llm-config read", True),
        ("command llm-config get", "; --reveal: switch", "", True),
        ("command llm-config get", "--reveal:", "--reveal!:", True),
        ("command llm-config get", "; --reveal", "; --new: value; --reveal", False),
        ("http response Entry", "; key: string", "", True),
        ("http response Entry", "; key:", "; key?:", True),
        ("http response Entry", "; key: string", "; key: integer", True),
        ("http response Entry", "; key:", "; new?: string; key:", False),
        ("http GET /api/v1/watch", '"base" | ', "", True),
        ("http GET /api/v1/watch", '"base" | ', "string | ", False),
        ("http request SetBody", "value!:", "value:", False),
        ("http request SetBody", "value!:", "new!: string; value!:", True),
        ("grpc message llmconfig.v1.Entry", "2 key", "99 key", True),
        ("rust v1::SetRequest", "; key!", "; new!; key!", True),
        ("rust Namespace::get", ", key: impl Into<String>", "", True),
        ("python Client.get", "; reveal: bool", "", True),
        ("python Client.get", "#1 namespace!: str; #2 key", "#1 key!: str; #2 namespace", True),
        ("python Client.get", "; env: str", "; new: int; env: bytes | str", False),
        ("node Client.get", "; #2 key!: string", "", True),
        ("node Client.get", "; .reveal: boolean", "", True),
    ],
)
def test_comparison(subject: str, before: str, after: str, is_break: bool) -> None:
    (line,) = (text for text in path("9a9eae1d", "names").read_text().splitlines() if text.startswith(f"{subject} ::"))
    assert before in line
    assert any(breaks(line, line.replace(before, after))) == is_break
