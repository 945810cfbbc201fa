"""Checks that the layer check notices each way in which a subject can use one above it."""

import shutil
from pathlib import Path

import pytest

from modules import cycle_errors, layer_errors

ROOT = Path(__file__).parents[1]
ARCHITECTURE = (ROOT / "ARCHITECTURE.md").read_text()


@pytest.fixture
def service(tmp_path: Path) -> Path:
    return Path(shutil.copytree(ROOT / "src/service", tmp_path / "service"))


def method(body: str) -> str:
    return f"impl Service {{\n    fn added(&self) {{ {body} }}\n}}\n"


@pytest.mark.parametrize(
    "code",
    [
        method("self.start_rollout()"),
        method("self\n        .start_rollout()"),
        method("Self::start_rollout(self)"),
        method("self.clone().run_rollouts()"),
        method("let (this, key) = (self.clone(), 1); this.start_rollout()"),
        method('let url = "http://a"; self.start_rollout()'),
        method("self.inner.shared.rollout_writes.increment()"),
        "fn added(node: &Service) { node.start_rollout() }",
        "use crate::rollouts::RolloutStatus;",
        "use crate::{Context, RolloutStatus};",
        "use super::super::rollouts;",
    ],
)
def test_rejects_use_of_higher_subject(service: Path, code: str) -> None:
    (service / "secrets/added.rs").write_text(code)
    [error] = layer_errors(service, ARCHITECTURE)
    assert "secrets/added.rs uses " in error
    assert "rollouts is above secrets" in error
    assert list(cycle_errors(service))


@pytest.mark.parametrize("code", [method("self.schema_of()"), method("other.start_rollout()"), "// crate::rollouts"])
def test_allows_lower_subjects_and_unrelated_names(service: Path, code: str) -> None:
    (service / "entries/added.rs").write_text(code)
    assert not [*layer_errors(service, ARCHITECTURE), *cycle_errors(service)]


def test_requires_new_module_to_be_listed(service: Path) -> None:
    (service / "added.rs").touch()
    [error] = layer_errors(service, ARCHITECTURE)
    assert "added to the service layers" in error
