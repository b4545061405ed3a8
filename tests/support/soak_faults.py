"""Faults that develop during a soak: a memory leak, a disk that slows down, and an API server that restarts.

The first two last for a `with` block, and grow for at most its `duration_s`.
"""

import signal
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

from stressor.access.kube.connection import ApiTarget, HttpsConnection
from stressor.base.common.concurrency import Deadline
from stressor.lab import slow_disk
from stressor.lab.components import Component, LabNode
from stressor.lab.errors import LabError
from stressor.lab.fault_names import LabFault
from stressor.lab.faults import RunningLab, inject_fault
from stressor.lab.launch import signal_process

_PERIOD_S = 0.5
_WATCH_PATH = "/api/v1/namespaces/kube-public/configmaps?watch=1&resourceVersion=0&timeoutSeconds=600"
"""Nothing changes there, so the watches cost memory and no CPU."""
_BALLAST = [("X-Stressor-Ballast", "x" * 2**19)]
"""The server keeps a request's headers until it ends. Without these 512 KiB, a fast leak needs too many watches."""
_REQUEST_TIMEOUT_S = 10.0


@contextmanager
def leak_watches(target: ApiTarget, count: int, duration_s: float) -> Iterator[None]:
    """Make a lab API server's memory grow steadily, as a controller does that never closes its watches.

    Opens `count` watches over `duration_s`, each on its own connection. Raises LabError or KubeError if one fails.
    """
    opened = 0

    def open_due_watches(share: float) -> None:
        nonlocal opened
        for _ in range(int(count * share) - opened):
            _open_watch(target, watches)
            opened += 1

    with ExitStack() as watches, _grow_in_background(open_due_watches, duration_s):
        yield


def _open_watch(target: ApiTarget, watches: ExitStack) -> None:
    connection = watches.enter_context(closing(HttpsConnection(target)))
    deadline = Deadline.after(_REQUEST_TIMEOUT_S)
    with connection.convert_errors(f"watch at {target.url}", _REQUEST_TIMEOUT_S):
        connection.connect(deadline)
        response = watches.enter_context(connection.send("GET", _WATCH_PATH, _BALLAST, deadline, None))
    if response.status != 200:
        raise LabError(f"{target.url} refused a watch with HTTP {response.status}")


@contextmanager
def slow_down_flushes(lab: RunningLab, final_ms: float, duration_s: float) -> Iterator[None]:
    """Raise the flush time of the shared disk steadily to `final_ms`, as a volume that runs out of burst credit."""
    initial_ms = lab.state.profile.flush_ms

    def set_delay(share: float) -> None:
        slow_disk.set_delay_ms(lab.paths.slow_disk_delay_file, initial_ms + share * (final_ms - initial_ms))

    # Recorded as a fault, so that `lab heal` ends it if this process dies.
    inject_fault(lab, LabFault.SPINDLE, None, final_ms)
    try:
        with _grow_in_background(set_delay, duration_s):
            yield
    finally:
        inject_fault(lab, LabFault.SPINDLE, None, initial_ms)


def crash_api_server(lab: RunningLab, name: str) -> None:
    """Kill a node's API server. Its kubelet restarts it. Raises LabError if none is running."""
    processes = LabNode(lab.state, lab.paths, lab.get_host(name)).find_processes(Component.APISERVER)
    if not processes:
        raise LabError(f"no API server is running on {name}")
    for process in processes:
        signal_process(process, signal.SIGKILL)


@contextmanager
def _grow_in_background(apply_share: Callable[[float], None], duration_s: float) -> Iterator[None]:
    """Call `apply_share` with the elapsed share of `duration_s`. Its exception is raised when the block ends."""
    stopping, started_s = threading.Event(), time.monotonic()

    def grow() -> None:
        share = 0.0
        while share < 1.0 and not stopping.is_set():
            share = min(1.0, (time.monotonic() - started_s) / duration_s)
            apply_share(share)
            stopping.wait(_PERIOD_S)

    with ThreadPoolExecutor(1, thread_name_prefix="lab-fault") as pool:
        growth = pool.submit(grow)
        try:
            yield
        finally:
            stopping.set()
        growth.result()
