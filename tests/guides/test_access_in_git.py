"""Runs examples/access/apply.sh with the token and the commands from its guide."""

import shutil
from typing import Any
from urllib.error import HTTPError

import pytest
from deployment import SecureNode, code_block
from issuer import jwt
from launcher import ROOT, private_file

GUIDE = "access-in-git.md"
LISTS = ("schemas/shop%2Fassistant", "policies", "auth/roles", "auth/bindings")
LAST_LINE = "remove binding shop-contractors"


class Pipeline:
    def __init__(self, node: SecureNode) -> None:
        self.node = node
        self.directory = node.directory / "access"
        self.check_out()
        node.shell("llm-config binding put admins --group 'Platform Team' --role admin")
        node.shell(code_block(GUIDE, "token create"))

    def check_out(self) -> None:
        shutil.copytree(ROOT / "examples/access", self.directory, dirs_exist_ok=True)

    def edit(self, old: str, new: str) -> None:
        script = self.directory / "apply.sh"
        assert old in script.read_text()
        script.write_text(script.read_text().replace(old, new))

    def run(self, status: int = 0) -> str:
        """Returns the script's stderr."""
        result = self.node.shell(code_block(GUIDE, "access/apply.sh"), status)
        assert (self.node.directory / "pipeline-token").read_text().strip() not in result.stdout + result.stderr
        return result.stderr

    def objects(self) -> dict[str, Any]:
        """Returns everything that the script manages, including versions and timestamps."""
        return {path: self.node.get(path)["items"] for path in LISTS}

    def can_read(self, group: str) -> bool:
        try:
            self.node.get("configs/shop%2Fassistant", jwt(group.replace(" ", ""), group))
        except HTTPError as error:
            if error.code in (401, 403):
                return False
            raise
        return True


@pytest.fixture
def pipeline(node: SecureNode) -> Pipeline:
    return Pipeline(node)


def test_second_run_keeps_a_secret_proposal_and_its_approval(node: SecureNode, pipeline: Pipeline) -> None:
    pipeline.run()
    for user, group in (("ada", "Developers"), ("ben", "Product Team"), ("cy", "Product Team")):
        private_file(node.directory / user, jwt(user, group))
    entry = "shop/assistant openai-key --env production"
    proposal = node.shell(f"llm-config --token-file ada set {entry} --string sk-1 --secret --propose new").stdout
    node.shell(f"llm-config --token-file ben change approve {proposal}")
    paths = (*LISTS, "changes", "audit?actor=access-pipeline")
    before = {path: node.get(path)["items"] for path in paths}
    assert all(before.values())

    pipeline.run()

    assert {path: node.get(path)["items"] for path in paths} == before
    node.shell(f"llm-config --token-file cy change approve {proposal}")
    assert node.shell(f"llm-config get {entry} --reveal").stdout == '"sk-1"\n'
    assert "PERMISSION_DENIED" in node.shell(f"llm-config --token-file pipeline-token get {entry} --reveal", 1).stderr


def test_rerun_completes_a_killed_run(pipeline: Pipeline) -> None:
    pipeline.edit("put binding shop-reviewers", "kill -KILL $$; put binding shop-reviewers")
    pipeline.node.shell(code_block(GUIDE, "access/apply.sh").strip() + " || exit", 137)
    halfway = pipeline.objects()
    assert halfway["policies"], "production must be protected before developers can write"
    assert pipeline.can_read("Developers")
    assert not pipeline.can_read("Product Team")

    pipeline.check_out()
    pipeline.run()

    assert pipeline.can_read("Product Team")
    finished = pipeline.objects()
    assert all(item in finished[path] for path in LISTS for item in halfway[path])


def test_applies_edits_and_undoes_manual_changes(node: SecureNode, pipeline: Pipeline) -> None:
    pipeline.run()
    node.shell("llm-config binding put shop-developers --group Interns --role shop-developer")
    pipeline.edit("--approvals 2", "--approvals 1 --bypass 'smaller team'")
    pipeline.edit("--role shop-reviewer", "--role shop-reviewer --expires-at 2020-01-01T00:00:00Z")

    pipeline.run()

    assert pipeline.can_read("Developers")
    assert not pipeline.can_read("Interns")
    assert not pipeline.can_read("Product Team")
    edited = pipeline.objects()
    assert edited["policies"][0]["approvals"] == 1
    pipeline.run()
    assert pipeline.objects() == edited


def test_deleted_lines_fail_until_they_become_removals(pipeline: Pipeline) -> None:
    pipeline.run()
    before = pipeline.objects()
    for line in ("put binding shop-rev", "put role shop-rev", "run schema put shop/assistant limits", "run policy"):
        pipeline.edit(line, f"# {line}")
    errors = pipeline.run(1)
    assert code_block(GUIDE, "isn't listed", "text") in errors
    assert "role shop-reviewer exists" in errors
    assert pipeline.objects() == before

    pipeline.edit(LAST_LINE, code_block(GUIDE, "remove role"))
    for _ in range(2):
        pipeline.run()
        after = pipeline.objects()
        assert all(len(after[path]) == len(before[path]) - 1 for path in LISTS)
    assert pipeline.can_read("Developers")
    assert not pipeline.can_read("Product Team")


def test_bad_lines_change_nothing(node: SecureNode, pipeline: Pipeline) -> None:
    pipeline.run()
    before = pipeline.objects()
    for old, new, status, cause in (
        ("read,approve@shop", "read,aprove@shop", 1, "aprove"),
        ("read,approve@shop", "read,reveal@shop", 1, "PERMISSION_DENIED"),
        ("read,approve@shop", "read@billing", 1, "PERMISSION_DENIED"),
        ("--role shop-reviewer", "--role admin", 1, "PERMISSION_DENIED"),
        ("--role shop-reviewer", "--role shop-reveiwer", 1, "unknown role"),
        ("put binding shop-reviewers", "put binding admins", 2, "must start with shop-"),
        ("--approvals 2", "--approvals 1", 1, "bypass"),
        (LAST_LINE, "remove policy shop --env production", 1, "bypass"),
        ("limits.schema.yaml", "missing.yaml", 2, "missing.yaml"),
        ("'Product Team'", "Product (EU)", 2, "apply.sh: line"),
    ):
        pipeline.check_out()
        pipeline.edit(old, new)
        assert cause in pipeline.run(status), new
        assert pipeline.objects() == before, new
    pipeline.check_out()
    assert "no dry run" in node.shell("access/apply.sh --dry-run", 2).stderr


def test_bad_or_reencoded_schema_files_change_nothing(pipeline: Pipeline) -> None:
    pipeline.run()
    before = pipeline.objects()
    schema = pipeline.directory / "limits.schema.yaml"
    for content, status, cause in (
        ("\ufeff" + schema.read_text().replace("\n", "\r\n"), 0, ""),
        ("", 2, "empty"),
        ("type: [object", 2, schema.name),
        ("type: objekt", 1, "INVALID_ARGUMENT"),
        ("title: " + "x" * 20_000_000, 2, schema.name),
    ):
        schema.write_text(content, encoding="utf-8")
        assert cause in pipeline.run(status), content[:20]
        assert pipeline.objects() == before, content[:20]
