"""Output shared by the etcd commands: 80-column text, the JSON document and progress. Standard library only (I6)."""

import contextlib
import json
import re
import sys
from collections.abc import Iterable
from typing import NoReturn

from stressor.base.common.text import WIDTH as WIDTH
from stressor.base.common.text import wrap_words
from stressor.safety.etcd.model.diagnosis import Coverage

SCHEMA_VERSION = 1
_CUT_MARK = " ..."
CLUSTER_COMMAND = re.compile(r"\bstressor (abort|diagnose|recover|etcd restore|etcd snapshot)\b")
"""The commands in a next step that take `--cluster`. `stressor docs` and `stressor preflight` reject it."""
_FINAL_COMMAND = re.compile(r"""(?P<advice>.*: )?(?P<command>stressor (?:'[^']*'|"'"|[^'"`,;(]|,(?! ))+)""")
"""A next step that ends in a command. Punctuation outside quotes means that a sentence goes on."""


def sanitize_text(line: str) -> str:
    """Replace non-printable characters: host output may contain terminal escape sequences."""
    return "".join(char if char.isprintable() else "?" for char in line)


def wrap_line(prefix: str, line: str, max_lines: int | None = None) -> list[str]:
    """Sanitize and wrap `line` with a hanging indent after `prefix`. Text beyond `max_lines` is cut."""
    text, width = sanitize_text(line), WIDTH - len(prefix)
    parts = wrap_words(text, width)
    if max_lines is not None and len(parts) > max_lines:
        parts = wrap_words(text, width - len(_CUT_MARK))[:max_lines]
        parts[-1] += _CUT_MARK
    return [(prefix if index == 0 else " " * len(prefix)) + part for index, part in enumerate(parts or [""])]


def format_next_step(prefix: str, next_step: str) -> list[str]:
    """Wrap the advice, and give a final command one whole line: pasting a wrapped command would run a part of it."""
    match = _FINAL_COMMAND.fullmatch(sanitize_text(next_step))
    if match is None:
        return wrap_line(prefix, next_step)
    if match["advice"] is None:
        return [prefix + match["command"]]
    return [*wrap_line(prefix, match["advice"]), " " * len(prefix) + match["command"]]


def render_text(
    lines: Iterable[str], verdict: str, next_step: str, label_width: int = 8, coverage: Coverage | None = None
) -> str:
    """Render `lines`, then the verdict with its warnings and scope, and the next step, if there is one."""
    coverage = coverage or Coverage()
    footer = []
    for warning in coverage.warnings:
        footer += wrap_line("warning".ljust(label_width), warning)
    for line in coverage.scope:
        footer += wrap_line("scope".ljust(label_width), line)
    if coverage.warnings:
        verdict += "; see the warnings above"
    footer += wrap_line("VERDICT".ljust(label_width), verdict)
    footer += format_next_step("next".ljust(label_width), next_step) if next_step else []
    return "\n".join((*lines, *footer)) + "\n"


def render_json(verdict: str, code: int, next_step: str, cluster: str | None, /, **fields: object) -> str:
    """Render the keys that every etcd command prints, then `fields`."""
    header = {"schema_version": SCHEMA_VERSION, "verdict": verdict, "exit_code": int(code), "next_command": next_step}
    return json.dumps({**header, "cluster": cluster, **fields}, indent=2) + "\n"


def print_progress(line: str) -> None:
    """Print a progress line to stderr; stdout carries the result. A closed terminal is ignored."""
    with contextlib.suppress(OSError):
        print(line, file=sys.stderr, flush=True)


def exit_with(code: int) -> NoReturn:
    """Flush the result and exit. Threads that wait for a hung host are daemons and do not delay the exit."""
    sys.stdout.flush()
    raise SystemExit(int(code))
