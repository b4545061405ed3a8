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

import click

from stressor.errors import ExitCode
from stressor.report.document import document

_NAMED = re.compile(r"RUN (\S+)  suite ")
_ARMED = re.compile(r"\S+ +\S+s  ARMED  ")


@dataclass(frozen=True, slots=True)
class Detached:
    """`run` continues in the background. If it is None, the run has ended with `exit_code`."""

    run: str | None
    exit_code: int


def words_of(ctx: click.Context, *, without: Sequence[str]) -> Iterator[str]:
    """Reconstruct the command line, omitting the options in `without`."""
    if ctx.parent is not None:
        yield from words_of(ctx.parent, without=())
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
            yield from (f"{param.opts[-1]}={one}" for one in (value if param.multiple else [value]))
    yield from ("--", *arguments) if arguments else ()


def detach(argv: Sequence[str]) -> Detached:
    """Start the run and relay its stderr until it is armed.

    After Ctrl-C or SIGTERM, follow it to its end. If the terminal closes before arming, stop the run, because the
    operator would never learn that it is running.
    """
    null, run, stopped = subprocess.DEVNULL, None, list[int]()
    child = subprocess.Popen(argv, stdin=null, stdout=null, stderr=subprocess.PIPE, start_new_session=True)

    def stop(number: int, _frame: object) -> None:
        stopped.append(number)
        child.send_signal(signal.SIGTERM if number == signal.SIGHUP else number)

    signal.signal(signal.SIGINT, stop)
    signal.signal(signal.SIGTERM, stop)
    signal.signal(signal.SIGHUP, stop)
    assert child.stderr is not None
    for raw in child.stderr:
        line = raw.decode(errors="replace")
        try:
            click.echo(line, err=True, nl=False)
        except OSError:
            stop(signal.SIGTERM, None)
        if named := _NAMED.match(line):
            run = named[1]
        if run is not None and _ARMED.match(line) and not stopped:
            return Detached(run, ExitCode.PASS)
    code = child.wait()
    return Detached(None, code if code >= 0 else 128 - code)


def run_detached(ctx: click.Context, *, as_json: bool) -> int:
    """Run the command of `ctx` in the background, print the run's name and return the exit code."""
    words = words_of(ctx, without=("detach", "output"))
    found = detach((sys.executable, "-m", "stressor", *words))
    with suppress(OSError):
        _say(found, as_json)
    return found.exit_code


def _say(found: Detached, as_json: bool) -> None:
    following = None if found.run is None else f"stressor watch {found.run}"
    if as_json:
        click.echo(document("unknown", found.exit_code, following, {"run": found.run}), nl=False)
    elif found.run is not None:
        click.echo(found.run)
    if following is not None:
        click.echo(f"DETACHED  to stop it: stressor abort\nNEXT      {following}", err=True)
