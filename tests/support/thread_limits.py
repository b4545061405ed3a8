"""Simulate a machine that cannot start threads."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def exhaust_threads() -> Iterator[None]:
    """Make pthread_create fail with EAGAIN, by requesting a stack as large as the address space."""
    threading.stack_size(1 << 47)
    try:
        yield
    finally:
        threading.stack_size(0)
