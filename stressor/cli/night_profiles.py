"""Record CPU profiles during a nightly run, and compare them when a metric regresses.

`stressor profile collect` runs as a separate child. It is waited for only if the run completed.
"""

import json
import os
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import cache, partial
from pathlib import Path
from typing import IO, Any
from urllib.parse import quote

import click

from stressor.cli import profile_nights
from stressor.cli.night_run import ChildRunResult, print_warning
from stressor.cli.options import together
from stressor.cli.private import private
from stressor.cli.profile import MOST_S
from stressor.config.planfile import is_plan_file, read_plan
from stressor.engine.profile_folder import of_run, root_of
from stressor.errors import ExitCode, StressorError
from stressor.lifeline import get_journal_path, get_state_dir
from stressor.profiles.components import Component
from stressor.profiles.flame import differential
from stressor.report import read
from stressor.report.collected import Compared
from stressor.report.lines import ascii_only
from stressor.report.night import ENDED, Night
from stressor.report.profiles import headings
from stressor.report.slower import Slower, slower
from stressor.supervisor import supervise
from stressor.system import memory_file

SECONDS = 15
"""The shipped density phase holds its load for 20 s. In 15 s a kubelet at 0.25 cores gives 375 samples: enough to
detect a new function with 5 % of its time (`profiling.diff`)."""
LAST_S = 15.0
"""Time for fetching and writing profiles after the run ends."""
_NICE = 19
_OPTIONS = (
    click.option(
        "--profile-phase",
        metavar="NAME",
        help="Record CPU profiles during this phase, and report the functions that became slower.",
    ),
    click.option(
        "--profile-seconds",
        type=click.IntRange(1, MOST_S),
        help=f"Profile length in seconds; must be shorter than a step's load.  [default: {SECONDS}]",
    ),
    click.option(
        "--profile-component",
        multiple=True,
        type=click.Choice([str(component) for component in Component]),
        help="Profile only this component. Repeatable.  [default: all]",
    ),
    click.option(
        "--profile-node",
        multiple=True,
        metavar="HOST",
        help="Profile only this host. Repeatable.  [default: all]",
    ),
)


def profile_options(command: Callable[..., None]) -> Callable[..., None]:
    """Add the options that `parse_profile_options` reads."""
    return together(*_OPTIONS)(command)


@dataclass(frozen=True, slots=True)
class Asked:
    """The phase to profile, and the collector's command line."""

    phase: str
    argv: tuple[str, ...]


def asked(given: Mapping[str, Any], words: Sequence[str]) -> Asked | None:
    """Return None without --profile-phase. Raises UsageError or ConfigError."""
    phase = given["profile_phase"]
    if not phase:
        for name in ("seconds", "component", "node"):
            if given[f"profile_{name}"]:
                raise click.UsageError(f"--profile-{name} needs --profile-phase")
        return None
    options = (
        f"--phase={phase}",
        f"--seconds={given['profile_seconds'] or SECONDS}",
        *(f"--component={one}" for one in given["profile_component"]),
        *(f"--node={one}" for one in given["profile_node"]),
        *_inventory(words),
    )
    verb = (sys.executable, "-m", "stressor", "profile", "collect", "--output=json")
    return Asked(phase, (*verb, *options))


def _inventory(words: Sequence[str]) -> tuple[str, ...]:
    """Return the run's --inventory option; nothing if both commands use the default."""
    # Imported lazily: it is slow, and most nightly runs do not profile.
    from stressor.cli.run import run

    given = run.make_context("run", list(words), resilient_parsing=True).params
    path, named = given.get("phasefile"), given.get("inventory")
    if not named and isinstance(path, Path) and is_plan_file(path):
        named = read_plan(path).inventory_path
    return (f"--inventory={named}",) if named else ()


@contextmanager
def recording(how: Asked | None, env: Mapping[str, str]) -> Iterator[Callable[[ChildRunResult], None]]:
    """Start the collector, and yield a function that stops it and prints the outcome. Leaving the block kills it."""
    if how is None:
        yield lambda _ran: None
        return
    # As for the run: output goes to memory, and the child gets a new session.
    with open(memory_file("stressor-profiles"), "r+b") as out:
        child = subprocess.Popen(
            supervise(how.argv),
            env=env,
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=out,
            start_new_session=True,
        )
        try:
            # The run's controller has priority on this machine.
            with suppress(OSError):
                os.setpriority(os.PRIO_PROCESS, child.pid, _NICE)
            yield partial(_end, child, out)
        finally:
            child.kill()
            # A hung disk can delay its exit.
            threading.Thread(target=child.wait, daemon=True).start()


def _end(child: subprocess.Popen[bytes], out: IO[bytes], ran: ChildRunResult) -> None:
    if _has_time(ran):
        with suppress(subprocess.TimeoutExpired):
            child.wait(LAST_S)
        out.seek(0)
        print_warning(f"PROFILES  {ascii_only(_outcome(child.poll(), out.read()))}")
    # Safe: it holds no lock, and writes collections atomically.
    child.kill()


def _has_time(ran: ChildRunResult) -> bool:
    return ran.exit_code in ENDED and not ran.was_signalled


def _outcome(code: int | None, said: bytes) -> str:
    """Describe the result of `profile collect`. `code` is None if it is still running."""
    text = said.decode("utf-8", "replace")
    if code in (ExitCode.PASS, ExitCode.INCONCLUSIVE):
        with suppress(ValueError):
            found, _ = json.JSONDecoder().raw_decode(text, text.index("{"))
            folder = read.text(found, "folder")
            every = read.parts(found, "recordings")
            lacks = (one for one in every if read.text(one, "state") == "missing")
            whys = dict.fromkeys(f"no {one['component']}: {one['why']}" for one in lacks)
            return "; ".join((f"saved in {folder}" if folder else "none", *whys))
    return f"none: {' '.join(text.split()) or 'the collector had not finished when the run ended'}"


def attributed(night: Night, how: Asked | None, ran: ChildRunResult, env: Mapping[str, str]) -> Night:
    """Attach a profile comparison to each unresolved regression. The verdict is unchanged."""
    if how is None or not _has_time(ran):
        return night
    between = cache(partial(_between, get_state_dir(env), night.context.cluster, how.phase))
    runs = night.history.runs
    found = {
        (name, one.first_after): between(runs[one.last_before].name, runs[one.first_after].name)
        for name, judgement in night.found.items()
        for one in judgement.changes
        if one.regression and one.resolved_by is None
    }
    return replace(night, context=replace(night.context, profiles=found))


def _between(state: Path, cluster: str, phase: str, good: str, bad: str) -> tuple[Slower, ...]:
    """Compare exactly these two runs: other runs include other changes."""
    root = root_of(state, cluster)
    try:
        both = (profile_nights.open_night(of_run(root, run, phase)) for run in (good, bad))
        found = sorted(profile_nights.compared(*both), key=lambda one: not one.slower)
    except (StressorError, OSError) as error:
        return (Slower(phase, why=str(error)),)
    folder = get_journal_path(state, bad).absolute().parent
    return tuple(slower(phase, one, _drawn(one, folder, good)) for one in found)


def _drawn(one: Compared, folder: Path, good: str) -> str:
    """Return the flame graph's path, or "" if nothing became slower or it cannot be written."""
    found = one.difference
    if found is None or not one.slower:
        return ""
    path = folder / f"flame-{one.component}-since-{quote(good, safe='')}.svg"
    drawn = differential(found.before.profile, found.after.profile, found.scale, headings(found))
    try:
        with open(path, "w", encoding="utf-8", opener=private) as file:
            file.write(drawn)
    except OSError as error:
        print_warning(f"WARNING  {path}: not written: {error.strerror}")
        return ""
    return str(path)
