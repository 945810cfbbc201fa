"""An administrator sets up a team: a role, a token, a schema and an approval policy."""

import json

from playwright.sync_api import expect

from .stories import User


def sets_up_team(user: User) -> None:
    page = user.page
    user.open("")
    for name in ("Access", "Roles", "New role"):
        user.press(name)
    user.fill("Name", "billing-author")
    page.get_by_label("Submit changes for approval").check()
    page.get_by_label("Namespaces, including their children").fill("billing")
    user.inspect(page, "admin-role")
    user.press("Save role")
    user.inspect(page, "admin-roles")
    user.press("Tokens")
    user.fill("Name", "dana")
    page.get_by_label("billing-author").check()
    user.press("Create token")
    expect(page.get_by_role("row", name="dana")).to_contain_text("billing in all environments")
    user.inspect(page, "admin-token")

    for name in ("Namespaces", "billing", "Schemas", "Custom schema"):
        user.press(name)
    page.get_by_label("Key, or a prefix").fill("default-model")
    user.fill("JSON Schema", '{"enum": ["gpt-4o"]}')
    user.inspect(page, "admin-schema")
    user.press("Save schema")
    user.inspect(page, "admin-schemas")
    user.press("Validate existing entries")
    user.expect_text("Schema violations in production")

    user.press("Approval policy")
    user.fill("Required approvals", "2")
    user.press("Save policy")
    user.expect_text("enforced")
    user.inspect(page, "admin-policy")
    user.press("Remove…")
    user.inspect(page, "admin-policy-confirmation")

    for name in ("Cancel", "Audit log", "Verify integrity"):
        user.press(name)
    user.expect_text("is intact")
    user.inspect(page, "admin-audit")
    with page.expect_download() as download:
        page.get_by_role("link", name="Export", exact=True).click()
    types = {json.loads(line)["type"] for line in download.value.path().read_text().splitlines()}
    assert {"schema.put", "policy.set"} <= types, types
