"""Checks that edited prompts and a week of default backups fit on a disk four times the size of the data."""

import random
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

from launcher import ROOT, Cluster, cli, until

PROMPTS, VERSIONS, LINES, EDITED_LINES = 1_000, 10, 50, 5
MIB = 1 << 20


def disk_bytes(path: Path) -> int:
    return int(subprocess.check_output(["du", "-sk", path]).split()[0]) * 1024


def measure(cluster: Cluster) -> None:
    # The manual supplies English text that compresses like a real prompt.
    pages = sorted(ROOT.glob("docs/**/*.md"))
    prose = [line for page in pages for line in page.read_text().splitlines() if len(line) > 60 and line[0].isalpha()]
    rng, data = random.Random(0), 0
    prompts = [rng.sample(prose, LINES) for _ in range(PROMPTS)]
    for _ in range(VERSIONS):
        for number, lines in enumerate(prompts):
            for index in rng.sample(range(LINES), EDITED_LINES):
                lines[index] = rng.choice(prose)
            text = "\n".join(lines)
            cluster.call("PUT", f"configs/app/prompt-{number}", {"value": text})
            data += len(text.encode())

    directory = cluster.nodes[0].data
    for _ in range(7):
        keep = [str(cli()), "backup", "keep", "--timeout=60", f"--endpoints={cluster.endpoints[0]}"]
        subprocess.check_output(keep)
        until(lambda: not any(directory.glob("backups/.tmp-*")), "the backup is complete")
    sizes = [backup["bytes"] for backup in cluster.call("GET", "admin/backups")["items"]]
    # The oldest backup is deleted only after the next one is written.
    peak = disk_bytes(directory) + max(sizes)
    print(f"data: {data / MIB:.0f} MiB; {len(sizes)} backups: {sum(sizes) / MIB:.0f} MiB")
    print(f"peak disk usage: {peak / MIB:.0f} MiB, or {peak / data:.1f} times the data")
    assert peak <= 4 * data


if __name__ == "__main__":
    with TemporaryDirectory() as work, Cluster(Path(work), "--limit-exempt=127.0.0.0/8", count=1) as nodes:
        measure(nodes)
