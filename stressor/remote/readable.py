import contextlib
import os
import threading


class SelectableEvent(threading.Event):
    """An event whose file descriptor is readable while it is set, for loops that wait on many channels."""

    def __init__(self) -> None:
        super().__init__()
        self._lock = threading.Lock()
        self._descriptor = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self._closed = False

    def fileno(self) -> int:
        return self._descriptor

    def set(self) -> None:
        with self._lock:
            if not self._closed and not self.is_set():
                os.eventfd_write(self._descriptor, 1)
            super().set()

    def clear(self) -> None:
        with self._lock:
            if not self._closed:
                with contextlib.suppress(BlockingIOError):
                    os.eventfd_read(self._descriptor)
            super().clear()

    def close(self) -> None:
        """Close the descriptor. Idempotent."""
        with self._lock:
            if not self._closed:
                self._closed = True
                os.close(self._descriptor)
