"""Usage: python -m browser CHROMIUM FIREFOX GLEWLWYD [DIRECTORY | --screenshots]

The `run` script supplies the paths. If DIRECTORY is specified, screenshots are saved there.
`--screenshots` only follows the prompt author's guide, and replaces its images.
"""

import sys
from pathlib import Path

from playwright.sync_api import ConsoleMessage, expect, sync_playwright

from . import (
    administration,
    approvals,
    author_guide,
    authoring,
    canary,
    imports,
    on_call,
    proxy,
    sign_in,
    snippets,
    sso_guide,
    stories,
)
from .data import fill, remove_clients
from .glewlwyd import glewlwyd
from .nodes import running
from .pages import Inspector
from .stories import User


def main(chromium_path: str, firefox_path: str, glewlwyd_path: str, directory: str = "") -> None:
    inspector = Inspector(Path(directory) if directory else None)

    def on_console_message(message: ConsoleMessage) -> None:
        # Ignore the error that the browser logs for expected 404 responses.
        if message.type == "error" and "404 (Not Found)" not in message.text:
            inspector.report(message.text)

    with (
        glewlwyd(Path(glewlwyd_path)) as issuer,
        running(*issuer.options()) as nodes,
        sync_playwright() as playwright,
    ):
        issuer.register(nodes.console_url)
        fill(nodes)
        with playwright.chromium.launch(executable_path=chromium_path, args=["--no-sandbox"]) as chromium:
            sign_in.with_glewlwyd(chromium, nodes, inspector)
            user = User(chromium.new_page(), nodes, inspector.inspect)
            user.page.on("console", on_console_message)
            user.page.on("pageerror", lambda error: inspector.report(str(error)))
            user.open("")
            inspector.inspect(user.page, "sign-in")
            user.sign_in(nodes.new_token("grace", "admin")["token"])
            inspector.inspect_all(user.page, nodes.nodes[0].url)
            remove_clients(nodes)
            inspector.inspect_phone(user.page, nodes.nodes[0].url)
            stories.handles_incident(user)
            on_call.rolls_back_rejected_entry(user)
            on_call.reverts_import(user)
            imports.rejects_legacy_encoding(user)
            snippets.run_all(user)
            stories.edits_and_rolls_back(user)
            stories.restores_draft_after_reload(user)
            stories.finds_and_promotes(user)
            authoring.proposes_long_prompt(user)
            authoring.inserts_example(user)
            administration.sets_up_team(user)
            plain = User(chromium.new_page(java_script_enabled=False), nodes)
            plain.open("")
            plain.sign_in(nodes.token)
            stories.creates_entries_without_javascript(plain)
            stories.preserves_draft(User(chromium.new_context().new_page(), nodes, inspector.inspect), "chromium")
            sign_in.with_mock_issuer(chromium, inspector)
            sign_in.with_groups_in_profile(chromium, Path(glewlwyd_path), inspector)
            proxy.works_under_prefix(chromium, inspector)
            sso_guide.follow(chromium, inspector)
            approvals.review_prompt_change(chromium, inspector)
            canary.releases_and_undoes_prompt(chromium, inspector)
            author_guide.follow(chromium, inspector)
        # Disable the back/forward cache to verify that back navigation works without it.
        preferences: dict[str, str | float | bool] = {"browser.sessionhistory.max_total_viewers": 0}
        with playwright.firefox.launch(
            channel="moz-firefox", executable_path=firefox_path, firefox_user_prefs=preferences
        ) as firefox:
            stories.preserves_draft(User(firefox.new_context().new_page(), nodes), "firefox")
    sys.exit(inspector.problem_count > 0)


def save_guide_images(chromium_path: str) -> None:
    with (
        sync_playwright() as playwright,
        playwright.chromium.launch(executable_path=chromium_path, args=["--no-sandbox"]) as chromium,
    ):
        author_guide.follow(chromium, Inspector(None), saves_images=True)


expect.set_options(timeout=30_000)
if sys.argv[-1] == "--screenshots":
    save_guide_images(sys.argv[1])
else:
    main(*sys.argv[1:])
