"""Runs the code that entry pages show, with each SDK and the CLI."""

from launcher import ROOT, run
from sdk_builds import node_package, rust_libraries

from .pages import SHOP
from .stories import User
from .terminal import Terminal

# (key, variable that the snippet assigns, expected text)
ENTRIES = [("prompt%2Fgreet", "request", "be precise"), ("api-key", "value", "sk-0123456789")]


def run_all(user: User) -> None:
    terminal = Terminal(user.nodes, LLM_CONFIG_TOKEN=user.nodes.token)
    home = terminal.home
    node_package(ROOT, home)

    def snippet(language: str) -> str:
        user.press(language)
        return user.page.get_by_label(f"{language} snippet", exact=True).inner_text()

    for key, variable, expected in ENTRIES:
        user.open(f"e/{SHOP}/{key}?env=staging")
        (home / "app.py").write_text(f"{snippet('Python')}\nprint({variable})")
        (home / "app.mjs").write_text(f"{snippet('Node.js')}\nconsole.log({variable}); await live.close();")
        (home / "app.rs").write_text(
            "#[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {\n"
            f'{snippet("Rust")}\nprintln!("{{}}", {variable}); Ok(()) }}'
        )
        run("rustc", home / "app.rs", "-o", home / "app", *rust_libraries(), cwd=ROOT)
        for command in ("python ~/app.py", "node ~/app.mjs", "~/app", snippet("CLI")):
            assert expected in terminal.run(command), command
