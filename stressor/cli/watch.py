"""`stressor watch`: follow a run from its journal alone. It changes nothing and needs no API."""

import json
import os
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace

import click

from stressor.cli.judging import judged
from stressor.cli.live.terminal import FRAME_S, own_screen, painted, takes_frames, view_of
from stressor.cli.live.watched import Watched
from stressor.cli.narrate import HEARTBEAT_S
from stressor.cli.runs import find_journal, format_run_argument
from stressor.errors import ExitCode
from stressor.report.ending import ending
from stressor.report.lines import RULE, ascii_only, row
from stressor.report.screen.frame import heartbeat, stamp

KEYS = "to stop load: stressor abort     Ctrl-C: exit, the run continues"
LAST_S = 3.0
"""How long the page is served after the run ends. An open page polls every 2 s."""
GONE_S = 30.0
"""Give up on a run that has written nothing for this long, which is the guards' maximum heartbeat timeout."""


@click.command()
@click.argument("run", required=False)
@click.option("--once", is_flag=True, help="Print the current status and exit.")
@click.option("--exit-code", is_flag=True, help="Exit with the run's exit code, or 98 if the run has died.")
@click.option("--plain", is_flag=True, help="Print progress lines instead of the live screen.")
@click.option("--serve", is_flag=True, help="Also serve a live web page on localhost, at a secret URL.")
@click.option("--port", type=click.IntRange(0, 65535), default=0, help="Port for --serve. Default: any free port.")
@click.option(
    "-o",
    "--output",
    type=click.Choice(["text", "table", "wide", "jsonl"]),
    default="text",
    help="Output format. wide: every gate on every host. jsonl: one object per event.",
)
def watch(run: str | None, once: bool, exit_code: bool, plain: bool, serve: bool, port: int, output: str) -> None:
    """Follow a run until it ends. Ctrl-C exits without stopping the load.

    RUN is a run name or a journal path. Default: the latest run.

    \b
    Example:
      stressor watch --serve
    """
    if once and (serve or exit_code or output == "jsonl"):
        raise click.UsageError("--once cannot be combined with --serve, --exit-code or -o jsonl")
    watched, wide = Watched(find_journal(run)), output == "wide"
    if once:
        watched.look()
        _print_frame(watched, wide)
        if watched.board.finish is not None:
            click.echo("\n".join(row("NEXT", f"stressor report {format_run_argument(watched.path)}")))
        return
    # Yield the CPU to the run, which also evaluates the journal at its end.
    os.nice(10)
    # Exit through the cleanup handlers, which restore the terminal.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(ExitCode.TERMINATED))
    with ExitStack() as stack:
        keys = _serve(stack, watched, port) if serve else KEYS
        if plain or output == "jsonl" or not takes_frames(sys.stdout, os.environ):
            _tell(watched, as_json=output == "jsonl")
        else:
            _paint(watched, keys, wide)
        code = _end(watched, as_json=output == "jsonl")
        if serve:
            time.sleep(LAST_S)
    sys.exit(code if exit_code else ExitCode.PASS)


def _serve(stack: ExitStack, watched: Watched, port: int) -> str:
    from stressor.cli.live.serving import Pages, served

    link = stack.enter_context(served(Pages(watched.path).now, port))
    click.echo(f"PAGE      {link}", err=True)
    return f"{link}   to stop load: stressor abort"


def _looks(watched: Watched) -> Iterator[None]:
    """Yield at most once per second until the run ends. A slow terminal gets fewer updates, never stale ones."""
    while True:
        watched.look()
        yield
        gone = abs(watched.now_s - (watched.board.last_s or 0.0)) > GONE_S
        gone = gone and watched.board.silent(watched.now_s)
        if watched.board.finish is not None or gone or watched.header is None:
            return
        time.sleep(FRAME_S)


def _paint(watched: Watched, keys: str, wide: bool) -> None:
    with own_screen(sys.stdout):
        for _ in _looks(watched):
            lines = watched.frame(view_of(sys.stdout, keys, wide=wide))
            print(painted(lines, os.environ), end="", flush=True)
    _print_frame(watched, wide)


def _print_frame(watched: Watched, wide: bool) -> None:
    view = view_of(sys.stdout, "", wide=wide)
    if wide:
        view = replace(view, lines=view.lines + sum(map(len, watched.board.watched.values())))
    click.echo("\n".join(line.text for line in watched.frame(view)))


def _tell(watched: Watched, *, as_json: bool) -> None:
    """Print each event, and a status line for each new stage and each minute."""
    count, last, board = 0, None, watched.board
    for _ in _looks(watched):
        if (header := watched.header) is None:
            return
        news = list(board.events)[count - board.count :] if board.count > count else []
        if passed := board.count - count - len(news):
            news.insert(0, (news[0][0], f"{passed} earlier events are in the journal"))
        for at_s, text in news:
            _say("event", at_s, f"{stamp(header, at_s)} {text}", as_json)
        beat = (board.stage, board.silent(watched.now_s), watched.now_s // HEARTBEAT_S)
        if beat != last and board.finish is None:
            _say("heartbeat", watched.now_s, heartbeat(header, board, watched.now_s), as_json)
        count, last = board.count, beat


def _say(kind: str, at_s: float, text: str, as_json: bool, **more: object) -> None:
    record = {"kind": kind, "t": round(at_s, 3), "text": text, **more}
    click.echo(json.dumps(record) if as_json else ascii_only(text))


def _end(watched: Watched, *, as_json: bool) -> int:
    """Print the verdict and return the run's exit code."""
    if watched.board.finish is None or watched.header is None:
        code, summary = int(ExitCode.NOT_PROVEN_DEAD), "the run stopped writing its journal without finishing"
        lines = [RULE, *row("SILENT", summary), *row("NEXT", "stressor abort")]
    else:
        finish, phases = judged(str(watched.path), watched.board.finish)
        code, summary = finish.exit_code, finish.summary
        lines = list(ending(format_run_argument(watched.path), finish, None, phases))
    if as_json:
        _say("end", watched.now_s, summary, as_json, exit_code=code)
    else:
        click.echo("\n".join(lines))
    return code
