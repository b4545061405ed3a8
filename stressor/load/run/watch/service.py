"""Follow a run from its journal, on the live screen or as lines."""

import json
import os
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path

import click

from stressor.access.state.lookup import find_journal, format_run_argument
from stressor.base.common.text import RULE, NextStep, escape_unprintable, format_next_step, format_row
from stressor.base.errors import COMPLETED_CODES, ExitCode
from stressor.engine.journal.records import RecordKind
from stressor.load.run.evaluation import evaluate_run
from stressor.load.run.final_summary import EndedRun, render_final_summary
from stressor.load.run.progress import LOG_STATUS_INTERVAL_S, LONG_STAGE_S, LONG_STATUS_INTERVAL_S
from stressor.load.run.watch.terminal import (
    FRAME_S,
    RunFollower,
    encode_frame,
    get_terminal_view,
    is_colour_terminal,
    is_interactive_terminal,
    use_alternate_screen,
)
from stressor.measure.report.live.state import is_from_this_boot
from stressor.measure.report.live.tui.render import format_time_of_day, render_progress_line
from stressor.measure.report.live.tui.state import DashboardEvent
from stressor.safety.cluster.reservation import derive_follow_up_name

KEY_HINTS = "to stop load: stressor abort     Ctrl-C: exit, the run continues"
SERVE_LINGER_S = 3.0
"""How long the page is served after the run ends. An open page polls every 2 s."""
SILENCE_LIMIT_S = 30.0
"""Give up on a run that has written nothing for this long, which is the guards' maximum heartbeat timeout."""
START_LIMIT_S = 1800.0
"""From the end of a run to the journal of its follow-up: defragmentation, evaluation and preflight."""


@dataclass(frozen=True, slots=True)
class WatchOptions:
    """The options of `stressor watch`."""

    once: bool
    exit_code: bool
    plain: bool
    serve: bool
    port: int
    output: str


def follow_run(run: str | None, options: WatchOptions) -> None:
    """Follow `run` and its follow-up runs, then exit."""
    follower, wide = RunFollower(find_journal(run)), options.output == "wide"
    if options.once:
        follower.poll_journal()
        _print_frame(follower, wide)
        if follower.dashboard.finish is not None:
            click.echo("\n".join(format_next_step(NextStep(f"stressor report {format_run_argument(follower.path)}"))))
        return
    # Yield the CPU to the run, which also evaluates the journal at its end.
    os.nice(10)
    # Exit through the cleanup handlers, which restore the terminal.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(ExitCode.TERMINATED))
    with ExitStack() as stack:
        key_hints = _start_web_view(stack, follower, options.port) if options.serve else KEY_HINTS
        while True:
            if options.plain or options.output == "jsonl" or not is_interactive_terminal(sys.stdout, os.environ):
                _print_events(follower, as_json=options.output == "jsonl")
            else:
                _show_live_screen(follower, key_hints, wide)
            if (later := wait_for_follow_up(follower)) is None:
                break
            follower = later
        code = _print_verdict(follower, as_json=options.output == "jsonl")
        if options.serve:
            time.sleep(SERVE_LINGER_S)
    sys.exit(code if options.exit_code else ExitCode.PASS)


def _start_web_view(stack: ExitStack, follower: RunFollower, port: int) -> str:
    from stressor.load.run.watch.server import serve_page
    from stressor.measure.report.live.page import LivePage

    link = stack.enter_context(serve_page(LivePage(follower.path).render_current, port))
    click.echo(f"PAGE      {link}", err=True)
    return f"{link}   to stop load: stressor abort"


def _poll_journal(follower: RunFollower) -> Iterator[None]:
    """Yield at most once per second until the run ends. A slow terminal gets fewer updates, never stale ones."""
    while True:
        follower.poll_journal()
        yield
        gone = abs(follower.now_s - (follower.dashboard.last_s or 0.0)) > SILENCE_LIMIT_S
        gone = gone and follower.dashboard.is_silent(follower.now_s)
        if follower.dashboard.finish is not None or gone or follower.header is None:
            return
        time.sleep(FRAME_S)


def _show_live_screen(follower: RunFollower, key_hints: str, wide: bool) -> None:
    with use_alternate_screen(sys.stdout):
        for _ in _poll_journal(follower):
            lines = follower.render_frame(get_terminal_view(sys.stdout, key_hints, wide=wide))
            print(encode_frame(lines, os.environ), end="", flush=True)
    _print_frame(follower, wide)


def _print_frame(follower: RunFollower, wide: bool) -> None:
    view = get_terminal_view(sys.stdout, "", wide=wide)
    if wide:
        view = replace(view, lines=view.lines + sum(map(len, follower.dashboard.watched.values())))
    click.echo("\n".join(line.text for line in follower.render_frame(view)))


def _print_events(follower: RunFollower, *, as_json: bool) -> None:
    """Print each event, and a status line for each new stage and each minute, or less often in a long stage."""
    count, last, dashboard = 0, None, follower.dashboard
    for _ in _poll_journal(follower):
        if (header := follower.header) is None:
            return
        new_events = list(dashboard.events)[count - dashboard.event_count :] if dashboard.event_count > count else []
        if missed := dashboard.event_count - count - len(new_events):
            notice = f"{missed} earlier events are in the journal"
            new_events.insert(0, DashboardEvent(new_events[0].at_s, notice, RecordKind.TEXT))
        for event in new_events:
            _print_record("event", event.at_s, f"{format_time_of_day(header, event.at_s)} {event.text}", as_json)
        is_long_stage = follower.now_s - dashboard.since_s > LONG_STAGE_S
        interval_s = LONG_STATUS_INTERVAL_S if is_long_stage else LOG_STATUS_INTERVAL_S
        status = (dashboard.stage, dashboard.is_silent(follower.now_s), follower.now_s // interval_s)
        if status != last and dashboard.finish is None:
            _print_record("heartbeat", follower.now_s, render_progress_line(header, dashboard, follower.now_s), as_json)
        count, last = dashboard.event_count, status


def _print_record(kind: str, at_s: float, text: str, as_json: bool, **fields: object) -> None:
    record = {"kind": kind, "t": round(at_s, 3), "text": text, **fields}
    click.echo(json.dumps(record) if as_json else escape_unprintable(text))


def _print_verdict(follower: RunFollower, *, as_json: bool) -> int:
    """Print the verdict and return the run's exit code."""
    if follower.dashboard.finish is None or follower.header is None:
        code, summary = int(ExitCode.NOT_PROVEN_DEAD), "the run stopped writing its journal without finishing"
        lines = [RULE, *format_row("SILENT", summary), *format_row("NEXT", "stressor abort")]
    else:
        header, dashboard = follower.header, follower.dashboard
        evaluation = evaluate_run(str(follower.path), follower.dashboard.finish)
        code, summary = evaluation.finish.exit_code, evaluation.finish.summary
        plan = replace(dashboard.plan, run=header.run, cluster=header.cluster, suite=header.suite)
        misses = dashboard.requests.describe_missed_requests(header.anchor_unix_s)
        ended = EndedRun(follower.path, plan, evaluation, live_misses=misses)
        colour = is_colour_terminal(sys.stdout, os.environ)
        lines = [] if as_json else render_final_summary(ended, colour=colour).splitlines()
    if as_json:
        _print_record("end", follower.now_s, summary, as_json, exit_code=code)
    else:
        click.echo("\n".join(lines))
    return code


def wait_for_follow_up(follower: RunFollower) -> RunFollower | None:
    """Return a follower of the next run; None if there is none and the run's process has ended without starting one."""
    header, finish = follower.header, follower.dashboard.finish
    if header is None or finish is None or finish.exit_code not in COMPLETED_CODES:
        return None
    if not follower.dashboard.plan.deferred:
        return None
    later = RunFollower(follower.path.parent.with_name(derive_follow_up_name(header.run)) / follower.path.name)
    give_up_unix_s = header.anchor_unix_s + follower.now_s + START_LIMIT_S
    while True:
        # Look at the process first: it may write the journal and exit between the two checks.
        is_running = is_from_this_boot(header) and _is_process_running(header.pid)
        if later.path.exists():
            later.poll_journal()
        if later.header is not None:
            return later
        if not is_running or time.time() > give_up_unix_s:
            return None
        time.sleep(FRAME_S)


def _is_process_running(pid: int) -> bool:
    """A zombie has an empty command line."""
    try:
        return bool(Path(f"/proc/{pid}/cmdline").read_bytes())
    except OSError:
        return False
