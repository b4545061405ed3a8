"""Ask at a terminal whether other clusters share the storage. Anything but a clear answer leaves it undeclared."""

import os
import select
import sys
from collections.abc import Mapping

import click

from stressor.base.common.text import format_row
from stressor.base.errors import ConfigError
from stressor.load.init.answer import HOST_SYNTAX, BystanderAnswer, parse_bystanders, parse_none_reason
from stressor.load.init.bystanders import AnsweredInventory, BystanderRecorder

ANSWER_TIMEOUT_S = 120.0
"""A script that was started from a terminal inherits it, and must not wait for ever."""
_MAX_LINE_BYTES = 4096
"""The longest line that a Linux terminal delivers."""
_EXPLANATION = (
    "Load on shared storage can take down the etcd of another cluster. stressor cannot discover such hosts "
    "(bystanders), but it watches those that you name. Press Enter if you do not know."
)
_UNKNOWN_ANSWERS = frozenset(
    {
        "",
        "?",
        "unknown",
        "not sure",
        "no idea",
        "don't know",
        "dont know",
        "i don't know",
        "i dont know",
        "i do not know",
    }
)


def is_operator_present(env: Mapping[str, str]) -> bool:
    """Return whether stdin and stdout are terminals, outside of CI and of a background job."""
    if env.get("CI") or not all(stream is not None and stream.isatty() for stream in (sys.stdin, sys.stdout)):
        return False
    try:
        # A background job that reads its terminal is stopped (SIGTTIN).
        return os.tcgetpgrp(sys.stdin.fileno()) == os.getpgrp()
    except OSError:
        return True  # It is not the controlling terminal, so job control does not apply.


def ask_for_bystanders(recorder: BystanderRecorder) -> AnsweredInventory | None:
    """Ask until the answer can be recorded. Return None if the operator does not know or does not answer."""
    click.echo("\n".join(format_row("QUESTION", _EXPLANATION)))
    while True:
        try:
            answer = _ask_once()
            return None if answer is None else recorder.add_answer(answer)
        except ConfigError as error:
            for problem in error.problems:
                click.echo("\n".join(format_row("ERROR", problem)))


def _ask_once() -> BystanderAnswer | None:
    choice = _read_answer("Do other clusters share this cluster's storage? [yes/no/unknown]")
    if choice is None:
        return None
    if choice.lower() in ("y", "yes"):
        hosts = _read_answer(f"Their etcd hosts, as {HOST_SYNTAX}, separated by commas:")
        return None if hosts is None else parse_bystanders([hosts])
    if choice.lower() in ("n", "no"):
        reason = _read_answer("How do you know? The inventory keeps this reason:")
        return None if reason is None else parse_none_reason(reason)
    raise ConfigError((f"{choice!r} is not one of the choices: type yes, no or unknown",))


def _read_answer(prompt: str) -> str | None:
    """Return the next line, or None for "I don't know", an empty line, the end of input or a timeout."""
    click.echo(f"{prompt} ", nl=False)
    descriptor = sys.stdin.fileno()
    try:
        is_ready = bool(select.select([descriptor], [], [], ANSWER_TIMEOUT_S)[0])
        line = os.read(descriptor, _MAX_LINE_BYTES) if is_ready else b""
    except OSError:
        line = b""  # The terminal was closed.
    if not line.endswith(b"\n"):
        click.echo()
        return None
    answer = line.decode(errors="replace").strip()
    return None if answer.lower().rstrip(".") in _UNKNOWN_ANSWERS else answer
