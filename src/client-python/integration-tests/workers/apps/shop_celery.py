"""A Celery application with a task that writes the current models to a file."""

from __future__ import annotations

import json
from pathlib import Path

import shop
from celery import Celery, signals

app = Celery(broker="filesystem://")
app.conf.update(json.loads(Path("celery.json").read_text()))
# Prefork workers skip exit handlers.
signals.worker_process_shutdown.connect(shop.close)


def write_models(path: str) -> None:
    Path(path).write_text(json.dumps(shop.read_models()))


app.task(write_models, name="write_models")
