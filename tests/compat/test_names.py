"""Checks that the names in the release's manual are intact, and that the comparison detects breaking changes."""

from pathlib import Path

import breaks
import names
import pytest
from launcher import ROOT, run
from release import COMMIT
from snapshot import incompatibilities, path


def test_released_names_are_intact(tmp_path: Path, node_package: Path) -> None:
    released = path("names").read_text()
    breaks.check("names", incompatibilities(released, names.collect(ROOT, tmp_path, node_package, released)))


def test_released_alerts_keep_their_runbook_sections() -> None:
    """Installed rules link to the current runbook, even after an alert is renamed or removed."""
    runbook = "docs/operations/runbooks/alerts.md"
    links = run("git", "grep", "-ohE", f"{runbook}#[a-z]+", COMMIT, "--", "monitoring", "src", cwd=ROOT)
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
        ("http GET /api/v1/namespaces", '"cached" | ', "", True),
        ("http request SetBody", "value!:", "value:", False),
        ("http request SetBody", "value!:", "new!: string; value!:", True),
        ("grpc SearchService", ":: Search", ":: Find", True),
        ("rust Namespace::get", ", key: impl Into<String>", "", True),
        ("python Client.get", "; reveal: bool", "", True),
        ("python Client.get", "#1 namespace!: str; #2 key", "#1 key!: str; #2 namespace", True),
        ("python Client.get", "; env: str", "; new: int; env: bytes | str", False),
        ("node Client.get", "; #2 key!: string", "", True),
        ("node Client.get", "; .reveal: boolean", "", True),
    ],
)
def test_comparison(subject: str, before: str, after: str, is_break: bool) -> None:
    (line,) = (text for text in path("names").read_text().splitlines() if text.startswith(f"{subject} ::"))
    assert before in line
    assert any(incompatibilities(line, line.replace(before, after))) == is_break
