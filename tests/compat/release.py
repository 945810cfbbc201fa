"""The release that the compatibility promise covers."""

import subprocess
from pathlib import Path

from launcher import ROOT, run

VERSION = "0.6"
COMMIT = "3e4604f9"


def checkout(directory: Path) -> Path:
    exists = subprocess.run(["git", "cat-file", "-e", COMMIT], cwd=ROOT, capture_output=True, check=False)
    assert exists.returncode == 0, f"commit {COMMIT} is missing; in a shallow clone, run `git fetch --unshallow`"
    directory.mkdir(exist_ok=True)
    run("git", "archive", "--output", directory / "release.tar", COMMIT, cwd=ROOT)
    run("tar", "-xf", "release.tar", cwd=directory)
    return directory


if __name__ == "__main__":
    print(COMMIT)
