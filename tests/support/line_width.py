"""Check that output fits a terminal, except for the paths and commands that must stay on one line."""

import re
from collections.abc import Iterable

from stressor.base.common.text import WIDTH

_LABEL = r"\s*(?:\S{1,12} +)?"
_WORD = r"(?:`[^`]+`|[^\s`])+"
_COMMAND = r"(?:stressor|kubectl|etcdctl|ssh|sudo|sh|busybox|stress-ng|fio) .*"
_UNBREAKABLE_LINE = re.compile(f"{_LABEL}(?:{_WORD}|{_COMMAND})")


def find_wide_lines(output: str | Iterable[str], width: int = WIDTH) -> list[str]:
    """Return the lines beyond `width` that hold more than a label and one word or one command."""
    lines = output.splitlines() if isinstance(output, str) else output
    return [line for line in lines if len(line) > width and not _UNBREAKABLE_LINE.fullmatch(line)]
