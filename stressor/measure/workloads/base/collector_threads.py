"""The threads in which workloads collect facts for their analysis."""

import threading
from collections.abc import Callable

from stressor.access.ssh.dialer import try_start_thread
from stressor.base.common.concurrency import Deadline

_SUFFIX = "-collector"


def start_collector(work: Callable[[], object], name: str) -> None:
    """If no thread can be started, the facts are missing and the analysis says so."""
    try_start_thread(work, f"{name}{_SUFFIX}")


def wait_for_collectors(timeout_s: float) -> bool:
    """Return whether all collectors have ended in time."""
    deadline = Deadline.after(timeout_s)
    threads = [thread for thread in threading.enumerate() if thread.name.endswith(_SUFFIX) and thread.is_alive()]
    for thread in threads:
        thread.join(deadline.remaining_s())
    return not any(thread.is_alive() for thread in threads)
