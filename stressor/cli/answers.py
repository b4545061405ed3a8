import sys
from collections.abc import Callable
from typing import TypeVar

from stressor import userfile
from stressor.errors import ConfigError

T = TypeVar("T")


def read_playbook_results(path: str, parse: Callable[[str], T]) -> T:
    """Read a playbook's results from `path` (`-` for stdin) and parse them. Raises ConfigError."""
    try:
        if path == "-":
            content = userfile.read_stream(sys.stdin.buffer, userfile.MAX_DATA_BYTES)
        else:
            content = userfile.read_bytes(path, userfile.MAX_DATA_BYTES)
        return parse(userfile.decode_text(content))
    except OSError as error:
        raise ConfigError((f"{path}: cannot read the playbook results: {error.strerror}",)) from error
    except (ValueError, KeyError, RecursionError) as error:
        raise ConfigError((f"{path}: not valid playbook results: {error}",)) from error
