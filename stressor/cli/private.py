"""Files beside a journal are their owner's alone, also in a copy of their folder."""

import os


def private(path: str, flags: int) -> int:
    """An `opener` for `open`: mode 0600, and through no link. Raises OSError."""
    return os.open(path, flags | os.O_NOFOLLOW, 0o600)
