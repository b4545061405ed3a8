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

from stressor.common.fs import create_memory_file, open_private
from stressor.common.process import print_stderr
from stressor.common.supervisor import build_supervised_argv
from stressor.common.text import escape_to_ascii
from stressor.errors import COMPLETED_CODES, ConfigError, ExitCode, ProfileError, StressorError
from stressor.nightly.options import DEFAULT_PROFILE_S
from stressor.nightly.rerun import parse_run_args
from stressor.nightly.result import NightlyResult
from stressor.plan.overrides import parse_overrides
from stressor.plan.phase_file import load_suite
from stressor.plan.plan_file import is_plan_file, read_plan
from stressor.profiling import service as profiling_service
from stressor.profiling.flamegraph import render_differential_graph
from stressor.profiling.render import ComponentComparison, ProfileRegression, format_diff_headings, summarize_comparison
from stressor.profiling.store import find_run_collection, get_profiles_root, get_run_profiles_dir
from stressor.report import records
from stressor.run.child_process import ChildRunResult
from stressor.state.lifeline import get_journal_path, get_state_dir
from stressor.workloads.base.process_costs import PROFILE_PARAM

COLLECTOR_WAIT_S = 15.0
"""Time for fetching and writing profiles after the run ends."""
_NICE = 19


@dataclass(frozen=True, slots=True)
class NightlyProfileOptions:
    """The phase to profile, and the collector's command line."""

    phase: str
    argv: tuple[str, ...]


def parse_profile_options(params: Mapping[str, Any], run_args: Sequence[str]) -> NightlyProfileOptions | None:
    """Return None without --profile-phase. Raises UsageError or ConfigError."""
    phase = params["profile_phase"]
    if not phase:
        for name in ("seconds", "component", "node"):
            if params[f"profile_{name}"]:
                raise click.UsageError(f"--profile-{name} needs --profile-phase")
        return None
    if _is_profiled_by_run(phase, run_args):
        # A Go process records one CPU profile at a time, so one of the two would fail.
        raise click.UsageError(
            f"--profile-phase {phase}: the run profiles this phase by itself ({PROFILE_PARAM}: true). Remove the option"
        )
    options = (
        f"--phase={phase}",
        f"--seconds={params['profile_seconds'] or DEFAULT_PROFILE_S}",
        *(f"--component={value}" for value in params["profile_component"]),
        *(f"--node={value}" for value in params["profile_node"]),
        *_get_inventory_option(run_args),
    )
    command = (sys.executable, "-m", "stressor", "profile", "collect", "--output=json")
    return NightlyProfileOptions(phase, (*command, *options))


def _is_profiled_by_run(phase_name: str, run_args: Sequence[str]) -> bool:
    params = parse_run_args(run_args).params
    path = params.get("phasefile")
    if not isinstance(path, Path):
        return False
    try:
        if is_plan_file(path):
            suite = read_plan(path).inputs.suite
        else:
            overrides = parse_overrides(params.get("soak_for"), params.get("overrides") or ())
            suite = load_suite(path, inventory=None, overrides=overrides)
    except ConfigError:
        # The run reports the error, and starts nothing.
        return False
    for phase in suite.phases:
        if phase.name == phase_name:
            return any(values.get(PROFILE_PARAM) is True for values in (phase.params, *phase.steps))
    return False


def _get_inventory_option(run_args: Sequence[str]) -> tuple[str, ...]:
    """Return the run's --inventory option; nothing if both commands use the default."""
    params = parse_run_args(run_args).params
    path, inventory = params.get("phasefile"), params.get("inventory")
    if not inventory and isinstance(path, Path) and is_plan_file(path):
        inventory = read_plan(path).inventory_path
    return (f"--inventory={inventory}",) if inventory else ()


@contextmanager
def record_profiles(
    options: NightlyProfileOptions | None, env: Mapping[str, str]
) -> Iterator[Callable[[ChildRunResult], None]]:
    """Start the collector, and yield a function that stops it and prints the outcome. Leaving the block kills it."""
    if options is None:
        yield lambda _outcome: None
        return
    # As for the run: output goes to memory, and the child gets a new session.
    with open(create_memory_file("stressor-profiles"), "r+b") as out:
        child = subprocess.Popen(
            build_supervised_argv(options.argv),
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
            yield partial(_stop_collector, child, out)
        finally:
            child.kill()
            # A hung disk can delay its exit.
            threading.Thread(target=child.wait, daemon=True).start()


def _stop_collector(child: subprocess.Popen[bytes], out: IO[bytes], outcome: ChildRunResult) -> None:
    if _can_wait(outcome):
        with suppress(subprocess.TimeoutExpired):
            child.wait(COLLECTOR_WAIT_S)
        out.seek(0)
        print_stderr(f"PROFILES  {escape_to_ascii(_describe_collection(child.poll(), out.read()))}")
    # Safe: it holds no lock, and writes collections atomically.
    child.kill()


def _can_wait(outcome: ChildRunResult) -> bool:
    return outcome.exit_code in COMPLETED_CODES and not outcome.was_signalled


def _describe_collection(code: int | None, output: bytes) -> str:
    """Describe the result of `profile collect`. `code` is None if it is still running."""
    text = output.decode("utf-8", "replace")
    if code in (ExitCode.PASS, ExitCode.INCONCLUSIVE):
        with suppress(ValueError):
            document, _ = json.JSONDecoder().raw_decode(text, text.index("{"))
            folder = records.get_text(document, "folder")
            recordings = records.get_mappings(document, "recordings")
            missing = (entry for entry in recordings if records.get_text(entry, "state") == "missing")
            reasons = dict.fromkeys(f"no {entry['component']}: {entry['why']}" for entry in missing)
            return "; ".join((f"saved in {folder}" if folder else "none", *reasons))
    return f"none: {' '.join(text.split()) or 'the collector had not finished when the run ended'}"


def add_profile_diffs(
    nightly: NightlyResult, options: NightlyProfileOptions | None, outcome: ChildRunResult, env: Mapping[str, str]
) -> NightlyResult:
    """Attach a profile comparison to each unresolved regression that has profiles. The verdict is unchanged."""
    if not _can_wait(outcome):
        return nightly
    state, runs = get_state_dir(env), nightly.history.runs
    compare = cache(partial(_compare_run_profiles, state, nightly.context.cluster))
    diffs = {}
    for name, evaluation in nightly.evaluations.items():
        for change in (*evaluation.changes, *evaluation.undecided):
            if not change.regression or change.resolved_by is not None:
                continue
            good, bad = runs[change.last_before].name, runs[change.first_after].name
            phase = nightly.history.metrics[name].phase if options is None else options.phase
            if options is not None or (phase and _has_own_profiles(state, phase, (good, bad))):
                diffs[name, change.first_after] = compare(phase, good, bad)
    return replace(nightly, context=replace(nightly.context, profiles=diffs))


def _has_own_profiles(state: Path, phase: str, runs: Sequence[str]) -> bool:
    return all(os.path.isdir(get_run_profiles_dir(get_journal_path(state, run), phase)) for run in runs)


def _find_collections(state: Path, cluster: str, phase: str, runs: Sequence[str]) -> list[Path]:
    """Prefer those of --profile-phase, which may have more components than the runs' own. Raises ProfileError."""
    try:
        return [find_run_collection(get_profiles_root(state, cluster), run, phase) for run in runs]
    except ProfileError:
        if not _has_own_profiles(state, phase, runs):
            raise
    return [get_run_profiles_dir(get_journal_path(state, run), phase) for run in runs]


def _compare_run_profiles(state: Path, cluster: str, phase: str, good: str, bad: str) -> tuple[ProfileRegression, ...]:
    """Compare exactly these two runs: other runs include other changes."""
    try:
        both = map(profiling_service.open_collection, _find_collections(state, cluster, phase, (good, bad)))
        comparisons = sorted(
            profiling_service.compare_collections(*both), key=lambda comparison: not comparison.is_slower
        )
    except (StressorError, OSError) as error:
        return (ProfileRegression(phase, reason=str(error)),)
    folder = get_journal_path(state, bad).absolute().parent
    return tuple(
        summarize_comparison(phase, comparison, _write_flame_graph(comparison, folder, good))
        for comparison in comparisons
    )


def _write_flame_graph(comparison: ComponentComparison, folder: Path, good: str) -> str:
    """Return the flame graph's path, or "" if nothing became slower or it cannot be written."""
    difference = comparison.difference
    if difference is None or not comparison.is_slower:
        return ""
    path = folder / f"flame-{comparison.component}-since-{quote(good, safe='')}.svg"
    svg = render_differential_graph(
        difference.before.profile, difference.after.profile, difference.scale, format_diff_headings(difference)
    )
    try:
        with open(path, "w", encoding="utf-8", opener=open_private) as file:
            file.write(svg)
    except OSError as error:
        print_stderr(f"WARNING  {path}: not written: {error.strerror}")
        return ""
    return str(path)
