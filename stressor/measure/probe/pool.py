"""The probe's connections to one API server. Each has a thread, and carries one request at a time."""

import math
import queue
import threading
from collections.abc import Callable
from functools import partial

from stressor.access.kube.connection import ApiTarget
from stressor.access.ssh.dialer import try_start_thread
from stressor.measure.probe.connection import REQUEST_ERRORS, ProbeConnection

WARM_CONNECTIONS = 4
"""This many idle connections are kept open, so that no request waits for a handshake when the server slows down."""
MAX_IDLE_CONNECTIONS = 10
SHRINK_PERIOD_S = 10.0
"""One connection is closed whenever more than the warm ones have been idle for this long."""
CONNECT_LIMIT_S = 5.0
RECONNECT_PERIOD_S = 1.0
IDLE_CHECK_PERIOD_S = 0.1
"""How often idle connections are checked, so that few requests wait for a handshake after a proxy's reload."""

Task = Callable[[ProbeConnection], None]


class ConnectionPool:
    """At most `size` connections. The open ones take turns, so that the server closes none of them as idle."""

    def __init__(self, target: ApiTarget, size: int, now_s: Callable[[], float]) -> None:
        self._target, self._size, self._now_s = target, size, now_s
        self._changed = threading.Condition()
        self._tasks: dict[ProbeConnection, queue.SimpleQueue[Task | None]] = {}
        self._idle = list[ProbeConnection]()
        self._connecting = set[ProbeConnection]()
        self._next_connect_s = -math.inf
        self._next_idle_check_s = -math.inf
        self._surplus_since_s = now_s()
        self._is_closed = False

    def submit_task(self, task: Task) -> bool:
        """Run `task` on an idle connection, an open one if possible. Return False if all are busy."""
        with self._changed:
            ready = self._list_ready()
            connection = ready[0] if ready else self._find_or_add_unopened()
            if connection is None:
                return False
            self._assign_task(connection, task)
            return True

    def open_warm_connections(self) -> None:
        """Start opening the warm connections that are missing. This sends no request, and does not block."""
        with self._changed:
            if self._now_s() < self._next_connect_s:
                return
            self._discard_unusable_connections()
            self._close_surplus_connection()
            missing = WARM_CONNECTIONS - len(self._list_ready()) - len(self._connecting)
            for _ in range(missing):
                connection = self._find_or_add_unopened()
                if connection is None:
                    return
                self._connecting.add(connection)
                self._assign_task(connection, self._connect)

    def wait_until_warm(self) -> None:
        """Wait until each connection that is being opened has succeeded or failed."""
        with self._changed:
            self._changed.wait_for(lambda: not self._connecting, CONNECT_LIMIT_S)

    def close(self) -> None:
        """Cut the pending requests, and end the threads."""
        with self._changed:
            self._is_closed = True
        for connection, tasks in self._tasks.items():
            tasks.put(None)
            connection.close()

    def _discard_unusable_connections(self) -> None:
        if self._now_s() < self._next_idle_check_s:
            return
        pause_s = IDLE_CHECK_PERIOD_S
        for connection in self._list_ready():
            connection.discard_if_unusable()
            if not connection.is_open():
                self._assign_task(connection, ProbeConnection.close)
                # A server that closes every new connection must not get a flood of handshakes (I10).
                pause_s = RECONNECT_PERIOD_S
        self._next_idle_check_s = self._now_s() + pause_s

    def _close_surplus_connection(self) -> None:
        """Give back what a slow moment has added. The connection's thread closes it, because that may block."""
        ready = self._list_ready()
        if len(ready) <= WARM_CONNECTIONS:
            self._surplus_since_s = self._now_s()
        elif self._now_s() - self._surplus_since_s >= SHRINK_PERIOD_S:
            self._surplus_since_s = self._now_s()
            self._assign_task(ready[-1], ProbeConnection.close)

    def _list_ready(self) -> list[ProbeConnection]:
        return [connection for connection in self._idle if connection.is_open()]

    def _find_or_add_unopened(self) -> ProbeConnection | None:
        if self._is_closed:
            return None
        for connection in self._idle:
            if not connection.is_open():
                return connection
        if len(self._tasks) >= self._size:
            return None
        connection, tasks = ProbeConnection(self._target, self._now_s), queue.SimpleQueue[Task | None]()
        if not try_start_thread(partial(self._run_tasks, connection, tasks), "probe-connection"):
            return None
        self._tasks[connection] = tasks
        self._idle.append(connection)
        return connection

    def _assign_task(self, connection: ProbeConnection, task: Task) -> None:
        self._idle.remove(connection)
        self._tasks[connection].put(task)

    def _connect(self, connection: ProbeConnection) -> None:
        try:
            connection.connect(self._now_s() + CONNECT_LIMIT_S)
        except REQUEST_ERRORS:
            # A lasting failure is reported by the requests, which then try to connect themselves.
            self._next_connect_s = self._now_s() + RECONNECT_PERIOD_S

    def _run_tasks(self, connection: ProbeConnection, tasks: queue.SimpleQueue[Task | None]) -> None:
        try:
            while (task := tasks.get()) is not None:
                task(connection)
                self._release_connection(connection)
        finally:
            connection.close()

    def _release_connection(self, connection: ProbeConnection) -> None:
        with self._changed:
            is_surplus = len(self._list_ready()) >= MAX_IDLE_CONNECTIONS
        if is_surplus:
            # If the server's host reboots without closing them, each idle connection costs one failed request.
            connection.close()
        with self._changed:
            self._connecting.discard(connection)
            self._idle.append(connection)
            self._changed.notify_all()
