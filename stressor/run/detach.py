"""`stressor run --detach`: start the run in a new session and follow it until the guards are armed.

The operator therefore sees any refusal and its exit code. After that the run continues without a terminal.
"""

import re
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import IO

import click

from stressor.common.fs import create_memory_file
from stressor.common.lenient_json import parse_json_object
from stressor.common.text import render_json_document
from stressor.errors import ExitCode

_RUN_LINE = re.compile(r"RUN (\S+)  suite ")
_ARMED_LINE = re.compile(r"\S+ +\S+s  ARMED  ")


@dataclass(frozen=True, slots=True)
class DetachResult:
    """`run` continues in the background. If it is None, the run has ended with `exit_code`."""

    run: str | None
    exit_code: int


def rebuild_arguments(ctx: click.Context, *, without: Sequence[str]) -> Iterator[str]:
    """Reconstruct the command line, omitting the options in `without`."""
    if ctx.parent is not None:
        yield from rebuild_arguments(ctx.parent, without=())
        yield str(ctx.info_name)
    arguments = []
    for param in ctx.command.params:
        value = None if param.name in without else ctx.params.get(param.name or "")
        if value is None:
            continue
        if not isinstance(param, click.Option):
            arguments.append(str(value))
        elif param.is_flag or param.count:
            yield from [param.opts[-1]] * int(value)
        else:
            yield from (f"{param.opts[-1]}={item}" for item in (value if param.multiple else [value]))
    yield from ("--", *arguments) if arguments else ()


def start_detached(argv: Sequence[str], stdout: IO[bytes]) -> DetachResult:
    """Start the run and relay its stderr until it is armed.

    After Ctrl-C or SIGTERM, follow it to its end. If the terminal closes before arming, stop the run, because the
    operator would never learn that it is running.
    """
    run, signals_received = None, list[int]()
    child = subprocess.Popen(
        argv, stdin=subprocess.DEVNULL, stdout=stdout, stderr=subprocess.PIPE, start_new_session=True
    )

    def forward_signal(number: int, _frame: object) -> None:
        signals_received.append(number)
        child.send_signal(signal.SIGTERM if number == signal.SIGHUP else number)

    signal.signal(signal.SIGINT, forward_signal)
    signal.signal(signal.SIGTERM, forward_signal)
    signal.signal(signal.SIGHUP, forward_signal)
    assert child.stderr is not None
    for raw in child.stderr:
        line = raw.decode(errors="replace")
        try:
            click.echo(line, err=True, nl=False)
        except OSError:
            forward_signal(signal.SIGTERM, None)
        if run_match := _RUN_LINE.match(line):
            run = run_match[1]
        if run is not None and _ARMED_LINE.match(line) and not signals_received:
            return DetachResult(run, ExitCode.PASS)
    code = child.wait()
    return DetachResult(None, code if code >= 0 else 128 - code)


def run_detached(ctx: click.Context, *, as_json: bool) -> int:
    """Run the command of `ctx` in the background, print the run's name and return the exit code."""
    args = list(rebuild_arguments(ctx, without=("detach", "output")))
    if as_json:
        # The child then prints the code of a refusal.
        args.insert(args.index("--"), "--output=json")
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
