"""`stressor watch`: a run, live, from its journal alone. It changes nothing and needs no API."""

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
from stressor.cli.runs import journal_of, name_of
from stressor.errors import ExitCode
from stressor.report.ending import ending
from stressor.report.lines import RULE, ascii_only, row
from stressor.report.screen.frame import heartbeat, stamp

KEYS = "to stop load: stressor abort     Ctrl-C: leave, the run goes on"
LAST_S = 3.0
"""How long a page is served after the run's end: an open one asks every 2 s."""
GONE_S = 30.0
"""A run that has written nothing for so long is waited for no more: the longest time for which
guards wait for it (model.GuardRules)."""


@click.command()
@click.argument("run", required=False)
@click.option("--once", is_flag=True, help="Print one frame, and end.")
@click.option("--exit-code", is_flag=True, help="End with the run's exit code; 98 if it is gone.")
@click.option("--plain", is_flag=True, help="Lines instead of a screen, as in a pipe.")
@click.option("--serve", is_flag=True, help="Show it as a page, too: on loopback, by a secret link.")
@click.option("--port", type=click.IntRange(0, 65535), default=0, help="Of --serve. Default: any.")
@click.option(
    "-o",
    "--output",
    type=click.Choice(["text", "table", "wide", "jsonl"]),
    default="text",
    help="wide: each gate at each host. jsonl: an object for each event.",
)
def watch(run: str | None, once: bool, exit_code: bool, plain: bool, serve: bool, port: int, output: str) -> None:
    """Follow RUN (default: the newest; or a journal's path) to its end. Ctrl-C stops no load."""
    if once and (serve or exit_code or output == "jsonl"):
        raise click.UsageError("--once goes without --serve, --exit-code and -o jsonl")
    watched, wide = Watched(journal_of(run)), output == "wide"
    if once:
        watched.look()
        _print_frame(watched, wide)
        if watched.board.finish is not None:
            click.echo("\n".join(row("NEXT", f"stressor report {name_of(watched.path)}")))
        return
    # The run has the same CPU, and at its end both have the journal judged.
    os.nice(10)
    # So that the terminal is left as it was found.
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
    """One a second at most, to the run's end. A slow terminal gets fewer, and none that is old."""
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
    """Each event, and a heartbeat with each new stage and each minute."""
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
    """Say the verdict; the run's exit code."""
    if watched.board.finish is None or watched.header is None:
        code, summary = int(ExitCode.NOT_PROVEN_DEAD), "the run has no end, and writes no more"
        lines = [RULE, *row("SILENT", summary), *row("NEXT", "stressor abort")]
    else:
        finish, phases = judged(str(watched.path), watched.board.finish)
        code, summary = finish.exit_code, finish.summary
        lines = list(ending(name_of(watched.path), finish, None, phases))
    if as_json:
        _say("end", watched.now_s, summary, as_json, exit_code=code)
    else:
        click.echo("\n".join(lines))
    return code
