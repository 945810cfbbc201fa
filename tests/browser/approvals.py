"""Runs the "Review a prompt change" recipe in docs/guides/recipes.md, using its exact commands and console steps."""

from playwright.sync_api import Browser

from .mock_issuer import mock_issuer, user_claims
from .nodes import running
from .pages import SHOP, Inspector
from .sign_in import BUTTON, new_user
from .terminal import Terminal, doc_block


def run_recipe(browser: Browser, inspector: Inspector) -> None:
    with (
        mock_issuer(user_claims("ada"), user_claims("ben")) as options,
        running(*options) as nodes,
    ):
        terminal = Terminal(nodes, LLM_CONFIG_TOKEN_FILE=str(nodes.directory / "root"))

        def run_doc_block(text: str) -> str:
            return terminal.run(doc_block("guides/recipes.md", text))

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
        for name in (BUTTON, "u-ben", "Proposals 1 pending"):
            ben.press(name)
        ben.inspect(ben.page, "proposals")
        ben.press("shorter")
        ben.expect_text("briefly", "ins")
        ben.expect_text("score 0.99")
        ben.inspect(ben.page, "change")
        ben.press("Approve")
        ben.inspect(ben.page, "change-confirmation")
        ben.press("Approve and apply")
        ben.expect_text("Applied")
        ben.inspect(ben.page, "change-done")

        resolved = run_doc_block("resolve acme/assistant")
        assert [text in resolved for text in ("briefly", "azure/gpt-4o", "mini")] == [True, True, False], resolved
        assert "by ada@example.com; approved by evals, ben@example.com" in run_doc_block("history shop/assistant")
        for user in (ada, ben):
            user.page.context.close()
