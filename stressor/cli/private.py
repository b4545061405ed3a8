import os


def open_private(path: str, flags: int) -> int:
    """An `opener` for `open` that uses mode 0600 and does not follow symlinks. Raises OSError.

    The mode keeps files next to a journal private even in a copy of their directory.
    """
    return os.open(path, flags | os.O_NOFOLLOW, 0o600)
