"""Runs periodic tasks concurrently, and stops all tasks when one fails."""

import logging
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager


class Schedule:
    def __init__(self) -> None:
        self._started = time.monotonic()
        self._stopped = threading.Event()
        self.failures: list[str] = []

    def elapsed(self) -> float:
        return time.monotonic() - self._started

    def sleep(self, seconds: float) -> None:
        """Sleeps, but returns early when the test stops."""
        self._stopped.wait(seconds)

    @contextmanager
    def recording_failure(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            logging.exception("the test failed at %.0f s", self.elapsed())
            self.failures.append(str(error) if isinstance(error, AssertionError) else repr(error))
            self._stopped.set()

    def run(self, seconds: float, tasks: Sequence[tuple[float, Callable[[], None]]]) -> None:
        """Repeats each task at its interval, until `seconds` have passed or a task fails."""
        threads = [threading.Thread(target=self._repeat, args=task, daemon=True) for task in tasks]
        for thread in threads:
            thread.start()
        try:
            self.sleep(seconds)
        except KeyboardInterrupt:
            self.failures.append("the test was interrupted")
        self._stopped.set()
        for thread in threads:
            thread.join()

    def _repeat(self, interval_seconds: float, task: Callable[[], None]) -> None:
        due = self.elapsed() + interval_seconds
        with self.recording_failure():
            while not self._stopped.wait(due - self.elapsed()):
                task()
                due = max(due + interval_seconds, self.elapsed())
