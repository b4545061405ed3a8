import threading
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from stressor.common.concurrency import Deadline
from stressor.probes.member_facts import HostResponses
from stressor.ssh.dialer import try_start_thread


class ResponseStore:
    """Thread-safe store for one host's responses, and runner of the tasks that collect them.

    It is read at the deadline. Responses that arrive later are ignored.
    """

    def __init__(self, responses: HostResponses, deadline: Deadline) -> None:
        self.deadline = deadline
        self._responses = responses
        self._lock = threading.Lock()

    @property
    def responses(self) -> HostResponses:
        """The responses received so far."""
        with self._lock:
            return self._responses

    def update(self, **values: Any) -> None:
        """Replace the given fields."""
        with self._lock:
            self._responses = replace(self._responses, **values)

    def append(self, name: str, *values: object) -> None:
        """Append to the tuple field `name`."""
        with self._lock:
            changes: dict[str, Any] = {name: (*getattr(self._responses, name), *values)}
            self._responses = replace(self._responses, **changes)

    def run_tasks(self, *tasks: Callable[[], None], timeout_s: float | None = None) -> None:
        """Run tasks in parallel and wait until they finish, `timeout_s` passes, or the deadline is reached.

        Unfinished tasks keep running.
        """
        limit = self.deadline if timeout_s is None else Deadline.after(timeout_s)
        events = [self.start_task(task) for task in tasks]
        for done in events:
            done.wait(min(limit.remaining_s(), self.deadline.remaining_s()))

    def start_task(self, task: Callable[[], None]) -> threading.Event:
        """Start a task in a thread and return an event that is set when it ends. Exceptions are recorded as
        problems."""
        done = threading.Event()

        def run_task() -> None:
            try:
                task()
            except Exception as error:  # noqa: BLE001  thread boundary: the other tasks continue
                self.append("problems", f"{type(error).__name__}: {error}".removesuffix(": "))
            finally:
                done.set()

        if not try_start_thread(run_task, "diagnose"):
            run_task()
        return done
