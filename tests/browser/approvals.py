"""Runs the "Review a prompt change" recipe in docs/guides/recipes.md, using its exact commands and console steps."""

import os
import subprocess
import sys
import tempfile
from pathlib import Path

from launcher import ROOT, cli
from playwright.sync_api import Browser

from .mock_issuer import mock_issuer, user_claims
from .nodes import running
from .pages import SHOP, Inspector
from .sign_in import BUTTON, new_user


def run_recipe(browser: Browser, inspector: Inspector) -> None:
    with (
        mock_issuer(user_claims("ada"), user_claims("ben")) as options,
        running(*options) as nodes,
        tempfile.TemporaryDirectory() as home,
    ):
        variables = {
            "HOME": home,
            "PATH": f"{cli().parent}:{Path(sys.executable).parent}:{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT / "src/client-python"),
            "PYTHONDONTWRITEBYTECODE": "1",
            "LLM_CONFIG_ENDPOINTS": ",".join(node.url for node in nodes.nodes),
            "LLM_CONFIG_TOKEN_FILE": str(nodes.directory / "root"),
        }

        def run_doc_block(text: str) -> str:
            script = 'commands=$(cluster/test/block docs/guides/recipes.md "$0"); eval "$commands"'
            command = ["bash", "-euo", "pipefail", "-c", script, text]
            result = subprocess.run(command, cwd=ROOT, env=variables, capture_output=True, text=True)
            assert result.returncode == 0, result.stderr
            nodes.catch_up()
            return result.stdout

        run_doc_block("role put author")
        run_doc_block("set acme/assistant")
        ada, ben = new_user(browser, nodes, inspector), new_user(browser, nodes, inspector)
        entry = f"e/{SHOP}/prompt%2Fgreet?env=production"
        ada.open(entry)
        for name in (BUTTON, "u-ada", "Edit"):
            ada.press(name)
        ada.fill("Text", "Greet the customer briefly.")
        ada.fill("Comment", "shorter")
        ada.press("Review changes")
        ada.inspect(ada.page, "review-as-author")
        ada.press("Propose")
        ada.expect_text("for evals, 1 approval")
        ada.press("Requires evals and 1 approval")
        ada.expect_text("rejected")
        ada.inspect(ada.page, "policy")
        ada.open(entry)
        ada.press("Edit")
        assert "unsaved draft" not in ada.page.inner_text("main")

        assert "approved: score" in run_doc_block("evaluate.py")
        ben.open("")
        for name in (BUTTON, "u-ben", "Proposals"):
            ben.press(name)
        ben.inspect(ben.page, "proposals")
        ben.press("shorter")
        ben.expect_text("briefly", "ins")
        ben.expect_text("score 0.99")
        ben.inspect(ben.page, "change")
        ben.press("Approve")
        ben.expect_text("Applied")
        ben.inspect(ben.page, "change-done")

        resolved = run_doc_block("resolve acme/assistant")
        assert [text in resolved for text in ("briefly", "azure/gpt-4o", "mini")] == [True, True, False], resolved
        assert "by ada@example.com; approved by evals, ben@example.com" in run_doc_block("history shop/assistant")
        for user in (ada, ben):
            user.page.context.close()
