"""Runs the CLI and documented commands in a private home directory."""

import os
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

from launcher import ROOT, TIMEOUT, cli, until

from .nodes import Nodes
from .stories import User


def doc_block(guide: str, text: str, language: str = "sh") -> str:
    return subprocess.check_output([ROOT / "cluster/test/block", ROOT / "docs" / guide, text, language], text=True)


class Terminal:
    def __init__(self, nodes: Nodes, **variables: str) -> None:
        self.nodes, self.home = nodes, Path(tempfile.mkdtemp(dir=nodes.directory))
        self.variables = {
            "HOME": str(self.home),
            "PATH": f"{cli().parent}:{Path(sys.executable).parent}:{os.environ['PATH']}",
            "PYTHONPATH": str(ROOT / "src/client-python"),
            "PYTHONDONTWRITEBYTECODE": "1",
            "LLM_CONFIG_ENDPOINTS": ",".join(node.url for node in nodes.nodes),
            **variables,
        }

    def run(self, script: str, error: str = "") -> str:
        """Returns the script's output. If `error` is set, the script must fail with that message."""
        command = ["bash", "-euo", "pipefail", "-c", script]
        result = subprocess.run(command, cwd=ROOT, env=self.variables, capture_output=True, text=True)
        assert (result.returncode != 0, error in result.stderr) == (bool(error), True), result
        self.nodes.catch_up()
        return result.stdout

    def login(self, user: User, at_provider: Callable[[], None], *, paste: bool = False) -> None:
        """Runs `llm-config login` with the user's page as its browser."""
        opener, url = self.home / "browser", self.home / "url"
        opener.write_text('#!/bin/sh\necho "$1" >~/url\n')
        opener.chmod(0o700)
        url.write_text("")
        command = [str(cli()), "login", *(["--no-browser"] if paste else [])]
        variables = {**self.variables, "BROWSER": str(opener)}
        with subprocess.Popen(
            command, env=variables, stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True
        ) as login:
            try:
                printed = next(line for line in login.stderr or () if line.startswith("http"))
                user.page.goto((printed if paste else until(url.read_text, "the CLI opens a browser")).strip())
                at_provider()
                user.expect_text("Authorize the CLI")
                user.inspect(user.page, "authorize-cli")
                user.press("Authorize")
                user.expect_text("Paste this code" if paste else "You are logged in")
                code = user.page.get_by_label("Login code").inner_text() if paste else ""
                _, messages = login.communicate(code + "\n", TIMEOUT)
                assert login.returncode == 0, messages
            finally:
                login.kill()
