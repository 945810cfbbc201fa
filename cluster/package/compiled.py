"""The code of others in the programs. As a program, it prints their licences."""

import json
import re
import subprocess
import zipfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

LICENCE = re.compile(r"(?i)(licen[cs]e|copying|notice)([-_.][\w.-]*)?(?<!\.rs)$")


@dataclass
class Part:
    #: As in a package URL.
    kind: str
    name: str
    version: str
    licence: str
    #: The licences and notices that come with it, by their files.
    texts: dict[str, bytes]


def cargo(line: str) -> str:
    return subprocess.run(["cargo", *line.split()], check=True, stdout=subprocess.PIPE, text=True).stdout  # noqa: S603, S607


def parts() -> Iterator[Part]:
    programs = "--package llm-config-server --package llm-config-cli"
    tree = cargo(f"tree --locked {programs} --edges normal,no-proc-macro --prefix none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    for crate in json.loads(cargo("metadata --locked --format-version 1"))["packages"]:
        folder = Path(crate["manifest_path"]).parent
        if (crate["name"], f"v{crate['version']}") in linked:
            # Crates of C and C++ have the licence of that source one folder down.
            paths = [path for depth in ("*", "*/*", "*/*/*") for path in sorted(folder.glob(depth))]
            files = [path for path in paths if LICENCE.match(path.name) and path.is_file()]
            texts = {str(path.relative_to(folder)): path.read_bytes() for path in files}
            yield Part("cargo", crate["name"], crate["version"], (crate["license"] or "").replace("/", " OR "), texts)
        elif crate["name"] == "utoipa-swagger-ui-vendored":
            yield swagger_ui(*folder.glob("res/v*.zip"))


def swagger_ui(path: Path) -> Part:
    """The JavaScript that nodes serve at /docs. A build script embeds it."""
    with zipfile.ZipFile(path) as archive:
        names = [
            name for name in archive.namelist() if re.fullmatch(r"[^/]+/(LICENSE|NOTICE|dist/.*LICENSE\.txt)", name)
        ]
        return Part("npm", "swagger-ui-dist", path.stem[1:], "Apache-2.0", {name: archive.read(name) for name in names})


def main() -> None:
    print("The programs of LLM Config Manager contain these works.")
    first: dict[bytes, str] = {}
    for part in parts():
        print(f"\n======== {part.name} {part.version}: {part.licence}")
        for file, text in part.texts.items():
            name = f"{file} of {part.name}"
            earlier = first.setdefault(text, name)
            print(
                f"---- {name}",
                text.decode(errors="replace") if earlier == name else f"The same as {earlier}.",
                sep="\n",
            )


if __name__ == "__main__":
    main()
