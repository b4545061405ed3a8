"""`python -m bench.abort`: start hosts, measure and save the results. `down` cleans up an interrupted run."""

import argparse
import os
import signal
import sys
import time
from collections.abc import Callable
from pathlib import Path

from bench.abort import peers, results, scenarios
from bench.abort.clients.base import Client, Kind
from bench.abort.cost import while_armed
from bench.abort.hosts import Bed, up
from bench.abort.processes import down
from bench.abort.roster import CLIENTS
from bench.abort.trial import trial

FOLDER = Path("/var/tmp/stressor-bench-abort")
SIZES = (1, 3, 16, 64, 200)
REPEATS = {1: 5, 3: 5, 16: 3, 64: 2, 200: 1}
_KEPT_MOUNTS = ("/proc", "/sys", "/dev", "/mnt")
_INSIDE = "STRESSOR_BENCH_INSIDE"
QUIET_LOAD = 1.5


def main(argv: list[str]) -> int:
    """Return the exit code. Needs root."""
    asked = _parser().parse_args(argv)
    if asked.what == "down":
        left = down(FOLDER)
        print("\n".join(left) or "nothing is left", file=sys.stderr)
        return 1 if left else 0
    if asked.what == "setup":
        peers.set_up()
        return 0
    if asked.what == "table":
        return results.write_page(asked.out)
    _enter_own_mounts(argv)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    if down(FOLDER):
        print("leftovers of an earlier run cannot be removed: run `down` to list them", file=sys.stderr)
        return 1
    try:
        for what in asked.parts.split(","):
            _quiet(asked.quiet_s)
            _part(what, asked)
    finally:
        left = down(FOLDER)
    return 1 if left else results.write_page(asked.out)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m bench.abort")
    parser.add_argument("what", choices=("run", "down", "setup", "table"))
    default = ",".join((*map(str, SIZES), "scenarios", "cost"))
    parser.add_argument("--parts", default=default, help=f"comma-separated parts to run, from {default}")
    parser.add_argument("--scenarios", help="only scenarios whose name contains one of these")
    parser.add_argument("--clients", help="only clients whose name contains one of these")
    parser.add_argument("--repeats", type=int, help="trials per client")
    parser.add_argument("--hosts", type=int, default=200, help="armed hosts of the part `cost`")
    parser.add_argument("--seconds", type=float, default=30.0, help="seconds of heartbeats in the part `cost`")
    parser.add_argument("--quiet-s", type=float, default=0.0, help="seconds to wait for an idle machine")
    parser.add_argument("--out", type=Path, default=results.PATH, help="results file")
    return parser


def _enter_own_mounts(argv: list[str]) -> None:
    """Re-exec in a private mount namespace, so that other users' mounts are not held open."""
    if os.environ.get(_INSIDE) is None:
        os.environ[_INSIDE] = "1"
        words = ("unshare", "--mount", "--propagation", "private", sys.executable, "-m")
        os.execvp("unshare", (*words, "bench.abort", *argv))
    for line in reversed(Path("/proc/self/mountinfo").read_text().splitlines()):
        point = line.split()[4]
        if point != "/" and not point.startswith(_KEPT_MOUNTS):
            os.spawnvp(os.P_WAIT, "umount", ("umount", "--lazy", point))


def _quiet(limit_s: float) -> None:
    until_s = time.monotonic() + limit_s
    while os.getloadavg()[0] > QUIET_LOAD and time.monotonic() < until_s:
        time.sleep(5)


def _part(what: str, asked: argparse.Namespace) -> None:
    if what == "scenarios":
        chosen = {n: s for n, s in scenarios.SCENARIOS.items() if _wanted(n, asked.scenarios)}
        for name, scenario in chosen.items():
            _say(name)
            results.keep_scenario(asked.out, name, scenario(_with_hosts))
    elif what == "cost":
        with up(FOLDER, asked.hosts) as bed:
            results.keep(asked.out, "cost", while_armed(bed, asked.seconds))
        down(FOLDER)
    else:
        _size(int(what), asked)


def _with_hosts(count: int, work: Callable[[Bed], dict[str, object]], *, weights: bool = False) -> dict[str, object]:
    try:
        with up(FOLDER, count, weights=weights) as bed:
            return work(bed)
    finally:
        down(FOLDER)


def _size(count: int, asked: argparse.Namespace) -> None:
    chosen = [c for c in CLIENTS if _wanted(c.name, asked.clients)]
    with up(FOLDER, count) as bed:
        for client in chosen:
            times = asked.repeats or REPEATS.get(count, 3)
            results.keep_client(asked.out, count, client, _trials(bed, client, times))
    down(FOLDER)


def _wanted(name: str, words: str | None) -> bool:
    return words is None or any(word in name for word in words.split(","))


def _trials(bed: Bed, client: Client, times: int) -> list[dict[str, object]]:
    found: list[dict[str, object]] = []
    slow = client.name.startswith("ansible") and len(bed.hosts) > 16
    for _ in range(1 if slow else times):
        try:
            measured = trial(bed, client)
        except (RuntimeError, OSError) as error:
            _say(f"{client.name} at {len(bed.hosts)}: {error}")
            found.append({"error": str(error)})
            continue
        found.append(measured.as_json())
        acked = measured.acked if client.kind is not Kind.COLD or not measured.proven else None
        shown = acked or measured.proven
        _say(f"{len(bed.hosts):>3} {client.name:<26} {shown} empty {measured.emptied.p99_ms}")
    return found


def _say(text: str) -> None:
    print(f"{time.strftime('%H:%M:%S')} {text}", file=sys.stderr, flush=True)
