"""Tests the console under a path prefix, behind nginx with the documented configuration."""

import re
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager

from launcher import ROOT, free_ports, until
from playwright.sync_api import Browser, expect

from .mock_issuer import mock_issuer, user_claims
from .nodes import Nodes, running
from .pages import SHOP, Inspector
from .sign_in import BUTTON, new_user
from .stories import User
from .terminal import Terminal, doc_block


@contextmanager
def nginx(nodes: Nodes, port: int, *, strips_prefix: bool) -> Iterator[None]:
    upstream = nodes.nodes[0].url + ("$stripped" if strips_prefix else "")
    location = doc_block("operations/deployment.md", "location /llm-config/", "nginx")
    location = re.sub("proxy_pass [^;]+", f"proxy_pass {upstream}", location)
    temp_paths = (f"{name}_temp_path nginx;" for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (nodes.directory / "nginx.conf").write_text(f"""
        daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}
        http {{
            access_log off; {" ".join(temp_paths)}
            map $request_uri $stripped {{ ~^/llm-config(.*) $1; }}
            server {{ listen 127.0.0.1:{port}; location / {{ return 404; }} {location} }}
        }}""")
    binary = subprocess.check_output([ROOT / ".ci/nginx"], text=True).strip()
    with subprocess.Popen([binary, "-p", nodes.directory, "-c", "nginx.conf"]) as process:
        try:
            until(lambda: urllib.request.urlopen(f"http://127.0.0.1:{port}/llm-config/", timeout=30), "nginx is ready")
            yield
        finally:
            process.kill()


def creates_entry(user: User, url: str, key: str) -> None:
    user.page.goto(f"{url}/console/ns/{SHOP}")
    user.sign_in(user.nodes.token)
    expect(user.page.locator("body")).to_have_css("display", "grid")
    assert {cookie["path"] for cookie in user.page.context.cookies()} == {"/llm-config/console"}
    user.press("New entry")
    user.fill("Key", key)
    user.press("Continue")
    user.fill("Value", "7")
    user.save()
    assert user.nodes.get(key)["value"] == 7
    for path in ("", "/console/cluster"):
        user.page.goto(url + path)
        user.expect_text("Sign out", "header")
    user.press("Sign out")
    user.expect_text(BUTTON)
    assert not user.page.context.cookies()


def signs_in_with_sso(user: User, url: str) -> None:
    # Starting on a node's own address must also finish at the proxy.
    for start in (url, user.nodes.nodes[0].url):
        user.page.goto(f"{start}/console/ns/{SHOP}")
        for name in (BUTTON, "u-ada"):
            user.press(name)
        expect(user.page).to_have_url(f"{url}/console/ns/{SHOP}")
        user.press("Sign out")
    terminal = Terminal(user.nodes)
    terminal.login(User(user.page, user.nodes), lambda: user.press("u-ada"))
    assert "ada@example.com" in terminal.run("llm-config whoami")
    user.page.context.clear_cookies()


def works_under_prefix(browser: Browser, inspector: Inspector) -> None:
    with mock_issuer(user_claims("ada", "staff")) as register:
        (port,) = free_ports(1)
        url = f"http://127.0.0.1:{port}/llm-config"
        with running(register=register, console_url=url) as nodes:
            binding = {"name": "staff", "group": "staff", "roles": ["editor"]}
            nodes.call("POST", "auth/bindings", binding)
            user = new_user(browser, nodes, inspector)
            creates_entry(user, nodes.nodes[0].url, "limits/direct")
            for mode in ("forwarded", "stripped"):
                with nginx(nodes, port, strips_prefix=mode == "stripped"):
                    creates_entry(user, url, f"limits/{mode}")
                    signs_in_with_sso(user, url)
            user.page.context.close()
