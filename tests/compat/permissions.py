"""Runs provisioning commands, then observes who can read, reveal, write, approve and delegate what."""

import json
import re
from collections.abc import Iterator
from itertools import product
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

from issuer import issuer_options, jwt
from launcher import Cluster, cli, run
from snapshot import Line

ENVIRONMENTS = ["base", "development", "staging", "production", "edge"]
# The environments that define each entry in `shop`.
ENTRIES = {"shared": ["base"], "live": ["base", "production"], "own": ENVIRONMENTS}
ROLES = {
    "app": "read,reveal@shop",
    "production-app": "read,reveal@shop:production",
    "author": "read@shop propose@shop:production",
    "owner": "read@shop propose,approve@shop:production",
    "provisioner": "auth read@shop:production",
    "no-bypass": "read,write,delete,rollback,reveal,audit,auth,cluster,backup,propose,approve",
}
TOKENS = {
    **{role: f"--role {role}" for role in ("admin", "editor", "viewer", *ROLES)},
    **{f"{env}-only": f"--role app --env {env}" for env in ("development", "production", "edge")},
    "staging-editor": "--role editor --env staging",
    "outsider": "--role admin --namespace other",
    "ada": "--role owner",
}
BINDINGS = {
    "ada": "--user ada@example.com --role owner",
    "ben": "--user ben@example.com --role owner",
    "leaver": "--user leaver@example.com --role owner",
    "developers": "--group developers --role app --env development",
    "reviewers": "--group reviewers --role owner --namespace shop",
}
# The group of each user of the identity provider.
GROUPS = {
    "ada": "staff",
    "ben": "admin",
    "leaver": "staff",
    "stranger": "staff",
    "developer": "developers",
    "reviewer": "reviewers",
}
DELEGATED = {
    "admin": "--role admin",
    "viewer": "--role viewer",
    "production viewer": "--role viewer --namespace shop --env production",
}


class Shop:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster

    def run(self, line: str, token: str = "") -> str:
        return run(
            cli(),
            *line.split(),
            LLM_CONFIG_ENDPOINTS=self.cluster.endpoints[0],
            LLM_CONFIG_TOKEN=token or self.cluster.token,
            LLM_CONFIG_FILE=str(self.cluster.directory / "no-contexts"),
        ).strip()

    def attempt(self, line: str, token: str = "") -> str | None:
        try:
            return self.run(line, token)
        except AssertionError:
            return None

    def call(self, token: str, method: str, path: str, body: object = None) -> Any:
        """Returns the response, or None if the request is rejected."""
        try:
            return self.cluster.call(method, path, body, token)
        except HTTPError as error:
            if error.code >= 500:
                raise
            return None

    def provision(self) -> dict[str, str]:
        """Returns each caller's token."""
        for key, environments in ENTRIES.items():
            for env in environments:
                self.run(f'set shop {key} "plain:{env}/{key}" --env {env}')
                self.run(f'set shop {key}-key "secret:{env}/{key}" --env {env} --secret')
        for role, grants in ROLES.items():
            self.run(f"role put {role} --grant {grants.replace(' ', ' --grant ')}")
        callers = {name: self.run(f"token create {name} {options}") for name, options in TOKENS.items()}
        callers["ada-again"] = self.run("token create ada --role owner")
        return callers

    def bind(self) -> dict[str, str]:
        """Returns each user's token."""
        for name, options in BINDINGS.items():
            self.run(f"binding create {name} {options}")
        self.run("binding delete leaver")
        return {f"sso-{user}": jwt(user, group) for user, group in GROUPS.items()}

    def visible(self, token: str, kind: str) -> list[str]:
        """Returns the `plain` or `secret` values that any read returns."""
        paths = ["resolve/shop?", "resolve/shop?reveal=true&", "configs/shop?"]
        for key in (key if kind == "plain" else f"{key}-key" for key in ENTRIES):
            reveal = "reveal=true&" * (kind == "secret")
            paths += [f"configs/shop/{key}?{reveal}{query}" for query in ("", "resolve=true&", "version=1&")]
            paths.append(f"configs/shop/{key}/history?")
        responses = [self.call(token, "GET", f"{path}env={env}") for path, env in product(paths, ENVIRONMENTS)]
        return sorted(set(re.findall(rf"{kind}:([\w/]+)", json.dumps(responses))))

    def can_write(self, token: str, env: str) -> bool:
        return bool(self.call(token, "PUT", "configs/shop%2Fwrites/key", {"value": 1, "env": env}))

    def can_approve(self, token: str, author: str, namespace: str) -> bool:
        body = {"comment": "test", "operations": [{"op": "set", "key": "key", "value": 1}]}
        proposal = self.cluster.call("POST", f"changes/{namespace}?env=production", body, author)
        self.call(token, "POST", f"changes/{namespace}/{proposal['id']}?env=production", {"decision": "approve"})
        return bool(self.call(self.cluster.token, "GET", f"configs/{namespace}/key?env=production"))

    def probe(self, name: str, token: str, authors: dict[str, str]) -> Iterator[Line]:
        yield name, [f"reads {value}" for value in self.visible(token, "plain")]
        yield name, [f"reveals {value}" for value in self.visible(token, "secret")]
        yield name, [f"writes {env}" for env in ENVIRONMENTS if self.can_write(token, env)]
        yield name, [f"approves {by}" for by in authors if self.can_approve(token, authors[by], f"shop%2F{name}-{by}")]


def observe(work: Path) -> Iterator[Line]:
    with Cluster(work, *issuer_options(work), count=1, auth=True) as cluster:
        shop = Shop(cluster)
        callers = shop.provision()
        # The first binding ends the release's mapping of group names to roles.
        yield (
            "unbound-admin-group",
            [f"writes {env}" for env in ENVIRONMENTS if shop.can_write(jwt("eve", "admin"), env)],
        )
        callers |= shop.bind()
        for name in ("admin", "editor", "provisioner", "no-bypass", "outsider"):
            created = {
                kind: shop.attempt(f"token create new {args}", callers[name]) for kind, args in DELEGATED.items()
            }
            yield name, [f"creates {kind} tokens" for kind, token in created.items() if token]
            if name == "provisioner" and (token := created["production viewer"]):
                callers["provisioned"] = token
        authors = {name: callers[name] for name in ("author", "ada", "sso-ada", "sso-ben")}
        for name, token in callers.items():
            yield from shop.probe(name, token, authors)
