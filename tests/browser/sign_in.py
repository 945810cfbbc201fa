"""Tests single sign-on against two identity providers. Each flow starts on one node and finishes on another."""

import re
from pathlib import Path
from urllib.parse import quote

from playwright.sync_api import Browser, expect

from . import glewlwyd
from .data import prompt
from .mock_issuer import mock_issuer, user_claims
from .nodes import Nodes, running
from .pages import SHOP, Inspector
from .stories import User
from .terminal import Terminal

BUTTON = "Sign in with your company account"


def new_user(browser: Browser, nodes: Nodes, inspector: Inspector) -> User:
    context = browser.new_context()
    # Block the external stylesheet that the mock's login page links to.
    context.route(re.compile("^https:"), lambda route: route.abort())
    return User(context.new_page(), nodes, inspector.inspect)


def expect_signed_in(user: User, path: str, name: str) -> None:
    expect(user.page).to_have_url(f"{user.nodes.console_url}/console/{path}")
    user.expect_text(name, "form.caller")


def with_mock_issuer(browser: Browser, inspector: Inspector) -> None:
    """Ben has a role through one of his 300 groups, and binds a role to Ada."""
    groups = [*(f"{index:036}" for index in range(299)), "Platform Team"]
    users = user_claims("ada", "admin"), user_claims("ben", *groups)
    with mock_issuer(*users) as register, running(register=register) as nodes:
        nodes.put("prompt/greet", prompt("{{shop}}"))
        nodes.call("POST", "auth/bindings", {"name": "admins", "group": "Platform Team", "roles": ["admin"]})
        ada, ben = new_user(browser, nodes, inspector), new_user(browser, nodes, inspector)
        ada.open(f"edit/{SHOP}/prompt%2Fgreet")
        for name in (BUTTON, "Deny"):
            ada.press(name)
        ada.expect_text("the identity provider returned access_denied")
        for name in (BUTTON, "u-ada"):
            ada.press(name)
        ada.expect_text("ada@example.com has no role")
        ada.inspect(ada.page, "sign-in-denied")

        tabs = [ben, *(User(ben.page.context.new_page(), nodes) for _ in range(2))]
        for tab in tabs:
            tab.open(f"sign-in/go?next={quote('//elsewhere.invalid/console/')}")
        for tab in tabs:
            tab.press("u-ben")
            expect_signed_in(tab, "", "ben@example.com")
        ben.press("Access")
        ben.press("Role bindings")
        ben.fill("Binding name", "ada")
        ben.fill("Email address, group or subject", "ada@example.com")
        ben.page.locator("form", has_text="New role binding").get_by_label("viewer").check()
        ben.press("Create binding")
        ben.expect_text("Created the binding ada")
        ben.inspect(ben.page, "access-sso-users")
        ben.press("Edit ada")
        ben.page.get_by_label("editor").check()
        ben.inspect(ben.page, "access-edit-binding")
        ben.press("Save binding")

        for name in (BUTTON, "u-ada"):
            ada.press(name)
        expect_signed_in(ada, f"edit/{SHOP}/prompt%2Fgreet", "ada")
        ada.fill("Text", "Welcome to {{shop}}")
        ada.page.context.clear_cookies()
        ada.press("Review changes")
        ada.inspect(ada.page, "sign-in-with-input")
        with ada.page.context.expect_page() as opened:
            ada.page.get_by_role("link", name=BUTTON).click()
        opened.value.get_by_role("button", name="u-ada").click()
        User(opened.value, nodes).expect_text("Close this tab")
        opened.value.close()
        for name in ("Continue", "Save to base"):
            ada.press(name)
        entry = nodes.get("prompt/greet")
        assert (entry["updated_by"], entry["value"]) == ("ada@example.com", prompt("Welcome to {{shop}}")), entry
        terminal = Terminal(nodes)
        terminal.login(ada, lambda: ada.press("u-ada"))
        assert "ada@example.com" in terminal.run("llm-config whoami")

        ben.press("Blocked users")
        ben.fill("User name or subject", "ada@example.com")
        ben.press("Block user")
        ben.inspect(ben.page, "access-blocked")
        terminal.run("llm-config set shop/assistant limit 1", error="UNAUTHENTICATED")
        ada.page.goto(f"{nodes.console_url}/console/")
        ada.expect_text(BUTTON)
        for user in (ada, ben):
            user.page.context.close()


def with_glewlwyd(browser: Browser, nodes: Nodes, inspector: Inspector) -> None:
    """Grace has her role through a binding for her user name."""
    nodes.call("POST", "auth/bindings", {"name": "hopper", "user": glewlwyd.NAME, "roles": ["viewer"]})
    nodes.catch_up()
    user = new_user(browser, nodes, inspector)
    user.open(f"ns/{SHOP}")
    user.press(BUTTON)
    user.page.locator("#username").fill(glewlwyd.USER)
    user.page.locator("#password").fill(glewlwyd.PASSWORD)
    user.page.locator("#loginbut").click()
    user.page.locator("#grant-profile").check()
    user.page.get_by_role("button", name="Grant access").click()
    user.page.get_by_role("button", name="Continue").click()
    expect_signed_in(user, f"ns/{SHOP}", glewlwyd.NAME)
    terminal = Terminal(nodes)
    terminal.login(user, user.page.get_by_role("button", name="Continue").click)
    assert glewlwyd.NAME in terminal.run("llm-config whoami")
    terminal.run("llm-config logout")
    terminal.run("llm-config whoami", error="llm-config login")
    user.page.goto(f"{nodes.console_url}/console/")
    user.press("Sign out")
    user.expect_text(BUTTON)
    user.page.context.close()


def with_groups_in_profile(browser: Browser, glewlwyd_path: Path, inspector: Inspector) -> None:
    """Like authentik by default, this Glewlwyd releases the `groups` claim only for the `profile` scope."""
    with (
        glewlwyd.glewlwyd(glewlwyd_path) as issuer,
        running(*issuer.options(name_claim="sub"), "--jwt-roles-claim=groups") as nodes,
    ):
        issuer.register(nodes.console_url)
        binding = {"name": "navy", "group": glewlwyd.GROUP, "roles": ["editor"]}
        nodes.call("POST", "auth/bindings", binding)
        nodes.catch_up()
        user = new_user(browser, nodes, inspector)

        def at_provider() -> None:
            user.page.locator("#username").fill(glewlwyd.USER)
            user.page.locator("#password").fill(glewlwyd.PASSWORD)
            user.page.locator("#loginbut").click()
            user.page.get_by_role("button", name="Continue").click()
            user.page.locator("#grant-profile").check()
            user.page.get_by_role("button", name="Grant access").click()
            user.page.get_by_role("button", name="Continue").click()

        terminal = Terminal(nodes)
        terminal.login(user, at_provider)
        terminal.run("llm-config set shop limit 1")
        admin = Terminal(nodes, LLM_CONFIG_TOKEN_FILE=str(nodes.directory / "root"))
        users = admin.run("llm-config user list")
        assert glewlwyd.GROUP in users, users
        assert glewlwyd.NAME not in users, users
        user.page.context.close()
