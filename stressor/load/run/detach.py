"""`stressor run --detach`: start the run in a new session and follow it until the guards are armed.

The operator therefore sees any refusal and its exit code. After that the run continues without a terminal.
"""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import IO

import click

from stressor.base.common.fs import create_memory_file
from stressor.base.common.lenient_json import parse_json_object
from stressor.base.common.log import TextStream
from stressor.base.common.run_options import RunOptions
from stressor.base.common.text import render_json_document
from stressor.base.errors import ExitCode
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import RunState, Stage

DETACHED_VARIABLE = "_STRESSOR_DETACHED"
"""Set for the run that `--detach` starts, which then reports when it is armed."""
_ARMED_RUN_KEY = "armed_run"


@dataclass(frozen=True, slots=True)
class DetachResult:
    """`run` continues in the background. If it is None, the run has ended with `exit_code`."""

    run: str | None
    exit_code: int


@dataclass(slots=True)
class ArmingReporter:
    """An observer of the controller that tells `start_detached` when all guards are armed. `screen` must never block.

    Its record shares stderr with the progress lines, so that all earlier lines are relayed before the parent exits.
    """

    screen: TextStream
    is_detached: bool
    _has_reported: bool = field(default=False, init=False)

    def observe_event(self, state: RunState, _event: ev.Event, _effects: tuple[fx.Effect, ...]) -> None:
        if self.is_detached and state.stage is Stage.BASELINE and not self._has_reported:
            self._has_reported = True
            self.screen.write(format_armed_record(state.plan.run))


def format_armed_record(run: str) -> str:
    """Return one line of JSON. It is for `parse_armed_record`, and is not shown to the operator."""
    return json.dumps({_ARMED_RUN_KEY: run}) + "\n"


def parse_armed_record(line: bytes) -> str | None:
    """Return the ID of the armed run, or None for any other line."""
    run = parse_json_object(line).get(_ARMED_RUN_KEY)
    return run if isinstance(run, str) else None


def start_detached(argv: Sequence[str], stdout: IO[bytes]) -> DetachResult:
    """Start the run and relay its stderr until it is armed.

    After Ctrl-C or SIGTERM, follow it to its end. If the terminal closes before arming, stop the run, because the
    operator would never learn that it is running.
    """
    signals_received: list[int] = []
    env = {**os.environ, DETACHED_VARIABLE: "1"}
    child = subprocess.Popen(
        argv, stdin=subprocess.DEVNULL, stdout=stdout, stderr=subprocess.PIPE, start_new_session=True, env=env
    )

    def forward_signal(number: int, _frame: object) -> None:
        signals_received.append(number)
        child.send_signal(signal.SIGTERM if number == signal.SIGHUP else number)

    signal.signal(signal.SIGINT, forward_signal)
    signal.signal(signal.SIGTERM, forward_signal)
    signal.signal(signal.SIGHUP, forward_signal)
    assert child.stderr is not None
    for line in child.stderr:
        armed_run = parse_armed_record(line)
        if armed_run is None:
            try:
                click.echo(line.decode(errors="replace"), err=True, nl=False)
            except OSError:
                forward_signal(signal.SIGTERM, None)
        elif not signals_received:
            return DetachResult(armed_run, ExitCode.PASS)
    code = child.wait()
    return DetachResult(None, code if code >= 0 else 128 - code)


def run_detached(options: RunOptions, *, as_json: bool) -> int:
    """Start the run in the background, print its name and return the exit code."""
    # With JSON, the child prints the code of a refusal.
    output = ("--output", "json") if as_json else ()
    args = (*options.list_global_arguments(), "run", *options.list_arguments("run", *output))
    with open(create_memory_file("stressor-run"), "r+b") as stdout:
        result = start_detached((sys.executable, "-m", "stressor", *args), stdout)
        refusal_code = None
        if result.run is None:
            stdout.seek(0)
            refusal_code = parse_json_object(stdout.read()).get("code")
    with suppress(OSError):
        _print_result(result, refusal_code, as_json)
    return result.exit_code


def _print_result(result: DetachResult, refusal_code: object, as_json: bool) -> None:
    next_command = None if result.run is None else f"stressor watch {result.run}"
    if as_json:
        fields = {"run": result.run, **({"code": refusal_code} if refusal_code else {})}
        click.echo(render_json_document("unknown", result.exit_code, next_command, fields), nl=False)
    elif result.run is not None:
        click.echo(result.run)
    if next_command is not None:
        click.echo(f"DETACHED  to stop it: stressor abort\nNEXT      {next_command}", err=True)
