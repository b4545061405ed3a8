"""`stressor run --detach`: the same run in a session of its own, followed until it is armed.

Whatever refuses a run is so seen by who typed it, with its exit code. From then on the run is one
whose terminal has gone, which changes nothing for it.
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
    """`run` goes on by itself; None: it has ended, with `exit_code`."""

    run: str | None
    exit_code: int


def words_of(ctx: click.Context, *, without: Sequence[str]) -> Iterator[str]:
    """The command line of this verb once more; the options named in `without` are left out."""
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
    """Start it, and pass on what it says. After Ctrl-C or SIGTERM it is followed to its end. And
    it is stopped where who asked has gone before it is armed: they never learn that it runs."""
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
    """The verb of `ctx`, detached; its name goes to stdout. The exit code."""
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
