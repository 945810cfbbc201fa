"""Destroys a busy cluster just before the systemd timer's next upload, and restores it."""

import time

from deployment import Deployment, deploy
from launcher import ROOT
from s3 import LOCATION

INTERVAL_SECONDS = 120


def drill(site: Deployment) -> None:
    unit = {"BACKUP_DIR": LOCATION, "TRIGGER_UNIT": "llm-config-manager-backup-frequent.timer"}
    site.add_data()
    with site.writing():
        for _ in range(2):
            next_run = time.monotonic() + INTERVAL_SECONDS
            print(site.run(f"sh '{ROOT}/cluster/systemd/llm-config-backup'", **unit, **site.s3.variables), end="")
            remaining = next_run - time.monotonic()
            assert remaining > 0, "the upload took longer than the timer's interval"
            time.sleep(remaining)
        destroyed_at = site.destroy()
    site.restore(destroyed_at)


if __name__ == "__main__":
    with deploy() as deployment:
        drill(deployment)
