"""Checks that each route and RPC is covered by a generator, or listed here with a reason."""

import re
from collections.abc import Container, Iterator
from typing import Any

from generators import GENERATORS
from launcher import ROOT


def api(routes: str) -> list[str]:
    return [route.strip().replace(" /", " /api/v1/") for route in routes.split(",")]


def console(routes: str) -> list[str]:
    return [route.strip().replace(" /", " /console/") for route in routes.split(",")]


# Each reason, with the routes or RPCs that it applies to. There are no wildcards, so that a new route is noticed.
NOT_COVERED: dict[str, list[str]] = {
    "Manages callers and their permissions, and reads no entries": [
        *api("GET /auth/tokens, POST /auth/tokens, DELETE /auth/tokens/{id}"),
        *api("GET /auth/roles, GET /auth/roles/{name}, PUT /auth/roles/{name}, DELETE /auth/roles/{name}"),
        *api("GET /auth/bindings, POST /auth/bindings"),
        *api("GET /auth/bindings/{name}, PUT /auth/bindings/{name}, DELETE /auth/bindings/{name}"),
        *api("GET /auth/users, POST /auth/users/block, POST /auth/users/unblock, POST /auth/users/delete"),
        *api("GET /auth/token-suspension, PUT /auth/token-suspension"),
        *api("DELETE /auth/checks/{name}"),
        *api("GET /security/bans, DELETE /security/bans/{ip}"),
        *console("GET /access, POST /access"),
    ],
    "Signs a user in or out, and reads no entries": [
        *console("GET /sign-in, POST /sign-in, GET /sign-in/go, GET /sign-in/back, POST /sign-out"),
        *console("GET /login, GET /authorize, POST /authorize"),
        "Identity/GetLoginUrl",
        "Identity/Logout",
    ],
    "Reports on the nodes or changes them. Revisions and store sizes are not protected": [
        *api("GET /cluster, POST /cluster/finalize, POST /cluster/membership, POST /cluster/transfer-leader"),
        *api("POST /cluster/members, DELETE /cluster/members/{id}, POST /cluster/members/{id}/replace"),
        *api("POST /cluster/members/{id}/promote, POST /cluster/members/{id}/demote"),
        *api("POST /admin/cache/clear, POST /admin/compact"),
        *console("GET /cluster"),
        *["GET /health", "GET /health/leader", "GET /health/live", "GET /health/ready"],
        "Debug/GetDiagnostics",
        "Debug/SetDebugLogging",
    ],
    "Needs a cluster-wide permission. A backup has every environment, and random ciphertext": [
        *api("POST /admin/backup, GET /admin/backups, POST /admin/backups, POST /admin/off-site-backups"),
        "BackupCopy/GetBackupState",
        "BackupCopy/ConfirmBackup",
    ],
    "Reports on uploads to S3, which these nodes don't have": api("GET /admin/off-site-backups"),
    "Needs the cluster-wide `auth` permission, and only reports key versions and counts": api(
        "GET /admin/keys, GET /admin/keys/status, POST /admin/keys/rotate"
    ),
    "Needs a cluster-wide permission, and only checks whether an environment is empty": [
        *api("PUT /environments/{name}, DELETE /environments/{name}"),
        *console("POST /environments"),
    ],
    "Only reports the audit log's length, hashes and retention": [
        *api("GET /audit/verify, GET /audit/retention, PUT /audit/retention"),
        *console("POST /audit"),
    ],
    "Calls the same use cases as the covered routes of /policies": console("POST /policy/{ns}"),
    "Streams the masked entries that GET /configs/{ns} lists": ["Config/Export"],
    "Only exists in the `dev` cluster": console("POST /sample-data"),
    "Has static content": [
        *["GET /", "GET /console"],
        *console("GET /style.css, GET /manual, GET /manual/, GET /manual/{*page}"),
    ],
}


def http_routes(openapi: dict[str, Any]) -> set[str]:
    return {f"{method.upper()} {path}" for path, operations in openapi["paths"].items() for method in operations}


def console_routes() -> Iterator[str]:
    sources = [(ROOT / "src" / name).read_text() for name in ("console/links.rs", "oidc/sign_in.rs")]
    constants = dict(re.findall(r'const (\w+): &str = "([^"]*)"', "".join(sources)))
    for call in (ROOT / "src/console/lib.rs").read_text().split(".route(")[1:]:
        path, handlers = call.split(";")[0].split(",", 1)
        path = path.strip()
        methods = re.findall(r"\b(get|post|put|patch|delete)\(", handlers)
        assert methods, f"cannot find the methods of the console route {path}"
        for method in methods:
            yield method.upper() + " " + (path.strip('"') if path.startswith('"') else constants[path])


def rpcs() -> Iterator[str]:
    for path in sorted((ROOT / "proto/llmconfig/v1").glob("*.proto")):
        for service, body in re.findall(
            r"^service (\w+)Service \{(.*?)^\}", path.read_text(), re.MULTILINE | re.DOTALL
        ):
            yield from (f"{service}/{name}" for name in re.findall(r"^\s*rpc (\w+)", body, re.MULTILINE))


def rpcs_with_a_route() -> Iterator[str]:
    """Yields the RPCs that call the same use case as an HTTP route, which is then covered or listed."""
    for line in (ROOT / "src/server/tests/api/parity/pairs.txt").read_text().splitlines():
        columns = [column.strip() for column in line.split("|")]
        if len(columns) > 1 and not line.startswith("#") and "none" not in columns[:2]:
            yield from columns[0].split(", ")


def listing_problems(openapi: dict[str, Any]) -> Iterator[str]:
    existing = http_routes(openapi) | set(console_routes()) | (set(rpcs()) - set(rpcs_with_a_route()))
    listed = {route for routes in NOT_COVERED.values() for route in routes}
    for route in sorted(existing - listed - set(GENERATORS)):
        yield f"{route} is not covered; add a generator to generators.py, or a reason to routes.py"
    for route in sorted((listed | set(GENERATORS)) - existing):
        yield f"{route} doesn't exist, or is an RPC with an HTTP route; remove it from generators.py or routes.py"
    for route in sorted(listed & set(GENERATORS)):
        yield f"{route} has a generator; remove it from routes.py"


def unexercised(succeeded: Container[str]) -> list[str]:
    """Returns the routes whose comparisons prove nothing, because no request succeeded."""
    return [route for route in GENERATORS if route not in succeeded]
