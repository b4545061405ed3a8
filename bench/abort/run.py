"""`python -m bench.abort`: start hosts, measure and save the results. `down` cleans up an interrupted run."""

import argparse
import compileall
import os
import signal
import sys
import time
from collections.abc import Callable
from pathlib import Path

from bench.abort import judge, peers, results, scenarios
from bench.abort.clients.base import BenchClient, ClientKind
from bench.abort.cost import measure_armed_cost
from bench.abort.hosts import BenchCluster, run_hosts
from bench.abort.processes import clean_up
from bench.abort.roster import CLIENTS
from bench.abort.speed import SpeedBench
from bench.abort.speed_targets import SpeedRow, evaluate_speed_targets
from bench.abort.trial import run_trial

FOLDER = Path("/var/tmp/stressor-bench-abort")
SIZES = (1, 3, 16, 64, 200)
REPEATS = {1: 5, 3: 5, 16: 3, 64: 2, 200: 1}
_KEPT_MOUNTS = ("/proc", "/sys", "/dev", "/mnt")
_INSIDE = "STRESSOR_BENCH_INSIDE"
_STATUS = {True: "met", False: "missed", None: ""}
QUIET_LOAD = 1.5
MAX_STEADY_S = 170
"""A client must answer within `resident.FIRE_S`."""


def main(argv: list[str]) -> int:
    """Return the exit code. Needs root."""
    options = _parse_options(argv)
    if options.what == "down":
        remaining = clean_up(FOLDER)
        print("\n".join(remaining) or "nothing is left", file=sys.stderr)
        return 1 if remaining else 0
    if options.what == "setup":
        peers.install_peers()
        return 0
    if options.what == "table":
        return _report_results(options)
    _enter_own_mounts(argv)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    if clean_up(FOLDER):
        print("leftovers of an earlier run cannot be removed: run `down` to list them", file=sys.stderr)
        return 1
    # An installed package has bytecode. With PYTHONDONTWRITEBYTECODE, each cold abort would compile a checkout again.
    compileall.compile_dir(results.ROOT / "stressor", quiet=1)
    try:
        for part in options.parts.split(","):
            _wait_until_idle(options.quiet_s)
            _run_part(part, options)
    finally:
        remaining = clean_up(FOLDER)
    return 1 if remaining else _report_results(options)


def _report_results(options: argparse.Namespace) -> int:
    """Print the targets. Only the project's own results file updates the page."""
    document = results.read_results(options.out)
    other_targets = () if options.parts == "speed" else judge.evaluate_guard_cost(document)
    for target in (*other_targets, *evaluate_speed_targets(document)):
        print(f"| {target.label} | {target.goal} | {target.format_comparison()} | {_STATUS[target.met]} |")
    return results.write_page() if options.out.resolve() == results.PATH else 0


def _parse_options(argv: list[str]) -> argparse.Namespace:
    parser = _build_parser()
    options = parser.parse_args(argv)
    for row in options.rows.split(","):
        if row not in tuple(SpeedRow):
            parser.error(f"unknown row {row!r}. Choose from {', '.join(SpeedRow)}.")
    if not 1 <= options.steady_s <= MAX_STEADY_S:
        parser.error(f"--steady-s is {options.steady_s}. Choose 1 to {MAX_STEADY_S}.")
    if options.scale != 1 and options.out.resolve() == results.PATH:
        parser.error(f"--scale is {options.scale:g}, but the recorded results need scale 1. Add --out FILE.")
    return options


def _build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m bench.abort")
    parser.add_argument("what", choices=("run", "down", "setup", "table"))
    default = ",".join((*map(str, SIZES), "scenarios", "cost", "speed"))
    parser.add_argument("--parts", default=default, help=f"comma-separated parts to run, from {default}")
    parser.add_argument("--scenarios", help="only scenarios whose name contains one of these")
    parser.add_argument("--clients", help="only clients whose name contains one of these; =NAME selects exactly one")
    parser.add_argument("--repeats", type=int, help="trials per client")
    parser.add_argument("--hosts", type=int, default=200, help="armed hosts of the part `cost`")
    parser.add_argument("--seconds", type=float, default=30.0, help="seconds of heartbeats in the part `cost`")
    parser.add_argument("--rows", default=",".join(SpeedRow), help="rows of the part `speed`, from %(default)s")
    parser.add_argument("--scale", type=float, default=1.0, help="factor for the sizes in the part `speed`")
    parser.add_argument("--steady-s", type=int, default=60, help="seconds of load in the row `steady`")
    parser.add_argument("--quiet-s", type=float, default=0.0, help="seconds to wait for an idle machine")
    parser.add_argument(
        "--out", type=Path, default=results.PATH, help="results file; any other leaves the page unchanged"
    )
    return parser


def _enter_own_mounts(argv: list[str]) -> None:
    """Re-exec in a private mount namespace, so that other users' mounts are not held open."""
    if os.environ.get(_INSIDE) is None:
        os.environ[_INSIDE] = "1"
        args = ("unshare", "--mount", "--propagation", "private", sys.executable, "-m")
        os.execvp("unshare", (*args, "bench.abort", *argv))
    for line in reversed(Path("/proc/self/mountinfo").read_text().splitlines()):
        point = line.split()[4]
        if point != "/" and not point.startswith(_KEPT_MOUNTS):
            os.spawnvp(os.P_WAIT, "umount", ("umount", "--lazy", point))


def _wait_until_idle(limit_s: float) -> None:
    until_s = time.monotonic() + limit_s
    while os.getloadavg()[0] > QUIET_LOAD and time.monotonic() < until_s:
        time.sleep(5)


def _run_part(part: str, options: argparse.Namespace) -> None:
    if part == "scenarios":
        selected = {n: s for n, s in scenarios.SCENARIOS.items() if _is_selected(n, options.scenarios)}
        for name, scenario in selected.items():
            _print_progress(name)
            results.save_scenario(options.out, name, scenario(_run_with_hosts))
    elif part == "speed":
        bench = SpeedBench(FOLDER, options.scale, options.repeats, options.steady_s, _print_progress)
        for row in map(SpeedRow, options.rows.split(",")):
            _print_progress(row)
            results.save_speed_row(options.out, row, bench.measure_row(row))
    elif part == "cost":
        with run_hosts(FOLDER, options.hosts) as bed:
            results.save_part(options.out, "cost", measure_armed_cost(bed, options.seconds))
        clean_up(FOLDER)
    else:
        _run_size(int(part), options)


def _run_with_hosts(
    count: int, work: Callable[[BenchCluster], dict[str, object]], *, weights: bool = False
) -> dict[str, object]:
    try:
        with run_hosts(FOLDER, count, weights=weights) as bed:
            return work(bed)
    finally:
        clean_up(FOLDER)


def _run_size(count: int, options: argparse.Namespace) -> None:
    selected = [c for c in CLIENTS if _is_selected(c.name, options.clients)]
    with run_hosts(FOLDER, count) as bed:
        for client in selected:
            times = options.repeats or REPEATS.get(count, 3)
            results.save_client(options.out, count, client, _run_trials(bed, client, times))
    clean_up(FOLDER)


def _is_selected(name: str, patterns: str | None) -> bool:
    return patterns is None or any(pattern in name or pattern == f"={name}" for pattern in patterns.split(","))


def _run_trials(bed: BenchCluster, client: BenchClient, times: int) -> list[dict[str, object]]:
    results: list[dict[str, object]] = []
    slow = client.name.startswith("ansible") and len(bed.hosts) > 16
    for _ in range(1 if slow else times):
        try:
            measured = run_trial(bed, client)
        except (RuntimeError, OSError) as error:
            _print_progress(f"{client.name} at {len(bed.hosts)}: {error}")
            results.append({"error": str(error)})
            continue
        results.append(measured.as_json())
        acked = measured.acked if client.kind is not ClientKind.COLD or not measured.proven else None
        summary = acked or measured.proven
        _print_progress(f"{len(bed.hosts):>3} {client.name:<26} {summary} empty {measured.emptied.p99_ms}")
    return results


def _print_progress(text: str) -> None:
    print(f"{time.strftime('%H:%M:%S')} {text}", file=sys.stderr, flush=True)
