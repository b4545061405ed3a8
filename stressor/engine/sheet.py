import threading
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from stressor.engine.dialling import try_start_thread
from stressor.probes.member_facts import Answers
from stressor.remote.deadline import Deadline


class Sheet:
    """Thread-safe store for one host's responses, and runner of the tasks that collect them.

    It is read at the deadline. Responses that arrive later are ignored.
    """

    def __init__(self, told: Answers, deadline: Deadline) -> None:
        self.deadline = deadline
        self._told = told
        self._lock = threading.Lock()

    @property
    def told(self) -> Answers:
        """The responses received so far."""
        with self._lock:
            return self._told

    def note(self, **values: Any) -> None:
        """Replace the given fields."""
        with self._lock:
            self._told = replace(self._told, **values)

    def add(self, name: str, *values: object) -> None:
        """Append to the tuple field `name`."""
        with self._lock:
            grown: dict[str, Any] = {name: (*getattr(self._told, name), *values)}
            self._told = replace(self._told, **grown)

    def all(self, *chores: Callable[[], None], most_s: float | None = None) -> None:
        """Run tasks in parallel and wait until they finish, `timeout_s` passes, or the deadline is reached.

        Unfinished tasks keep running.
        """
        limit = self.deadline if most_s is None else Deadline.after(most_s)
        begun = [self.begin(chore) for chore in chores]
        for done in begun:
            done.wait(min(limit.remaining_s(), self.deadline.remaining_s()))

    def begin(self, chore: Callable[[], None]) -> threading.Event:
        """Start a task in a thread and return an event that is set when it ends. Exceptions are recorded as
        problems."""
        done = threading.Event()

        def work() -> None:
            try:
                chore()
            except Exception as error:  # noqa: BLE001  thread boundary: the other tasks continue
                self.add("problems", f"{type(error).__name__}: {error}".removesuffix(": "))
            finally:
                done.set()

        if not try_start_thread(work, "diagnose"):
            work()
        return done
