"""Drive etcd write load with etcdctl on a member's host, outside any pod.

It runs in a transient systemd scope named after the run, which guards recognise and kill as a whole. `timeout`,
RuntimeMaxSec, the guard's deadline and the host timer each end it independently (I2). The SSH session returns its
output; if that breaks, the guards still see and stop the load.
"""

import contextlib
import threading
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial

from stressor import wire
from stressor.core import events as ev
from stressor.core.placement import bystander_flaws
from stressor.core.quorum import etcd_hosts
from stressor.core.schedule import load_bounds_unix_s
from stressor.core.write_capacity import PERF_S
from stressor.engine.api_processes import api_processes
from stressor.engine.clock import Clock
from stressor.engine.dialling import NO_THREAD, in_thread
from stressor.engine.etcdctl import ENVIRONMENT, Etcdctl, emptied, sizes
from stressor.engine.loop import EventQueue
from stressor.guard.script import STATE_DIR
from stressor.model import Host, Inventory, LoadResult, Plan, Step, Verdict
from stressor.remote.base import (
    Completed,
    Outcome,
    Remote,
    TimedOut,
    Unreachable,
    UnreachableReason,
)
from stressor.workloads import control_plane, workload
from stressor.workloads.job import validate_run_id

SLACK_S = 5.0
"""Added to the load's deadline, for the SSH login and the final output."""
_PERHAPS_BEGUN = frozenset({UnreachableReason.LOST, UnreachableReason.SILENT, UnreachableReason.PROTOCOL})
"""The host may have received the command without a process yet, so a proof could pass too early. Such load has ended
only once it can no longer start and the guards see none."""
AROUND_S = 90.0
"""The worst case for the queries before the writes (18 s) and the cleanup after them (70 s). A deadline during these
would stop the run as if the cluster were unhealthy."""
EARLY_S = 1.0
"""A run that is shorter than requested by more than this ended early."""

ENTRY = """\
refuse() {
    echo "stressor: $*" >&2
    exit 78
}
folder=$1 start_by=$2 end_by=$3
shift 3
[ -s "$folder/guard.pid" ] || refuse "no guard is running for this run on this host"
[ -e "$folder/tombstone" ] && refuse "the run was stopped on this host"
now=$(date +%s) || refuse "the clock cannot be read"
[ "$now" -le "$start_by" ] || refuse "$((now - start_by)) s too late"
left=$((end_by - now))
[ "$left" -gt 0 ] || refuse "the deadline has passed"
exec timeout -s KILL "$left" "$@" </dev/null
"""
# This runs inside the scope. A kill writes its tombstone before it looks for load, so either the kill finds this shell
# or this shell finds the tombstone.


def prefix(run: str) -> str:
    """Return the only prefix under which a run writes. Raise ValueError for an invalid run id, because everything under
    the prefix is deleted."""
    return f"/stressor/{validate_run_id(run)}/"


def on_hosts(plan: Plan) -> tuple[Step, ...]:
    """Return the steps whose load is a program on a host."""
    needs = ((step, workload(step.kind).needs(step.params)) for step in plan.steps)
    return tuple(step for step, need in needs if need.on_host and not need.from_here)


def writing(plan: Plan) -> tuple[Step, ...]:
    """Return the steps that write to etcd, with either client."""
    return tuple(step for step in plan.steps if step.kind == control_plane.KIND)


def flaws(plan: Plan, inventory: Inventory) -> Iterator[str]:
    """Yield the reasons why the planned etcd writes cannot run, without contacting the cluster."""
    members = {host.name for host in etcd_hosts(inventory.hosts)}
    if writing(plan):
        # Every write is synced to a disk that another cluster's etcd may share.
        yield from bystander_flaws(inventory)
    for step in writing(plan):
        start = f"step {step.index} ({step.phase}):"
        if len(step.nodes) != 1:
            yield f"{start} etcd write load runs on one member: set `count: 1` in the placement"
        for node in step.nodes:
            if node not in members:
                yield f"{start} {node} is not an etcd member"
        if step.warm_up_s or step.hold_s != PERF_S:
            yield f"{start} `check perf` writes for {PERF_S:g} s: set `hold: {PERF_S:g}s` and no warm_up"
        if step.deadline_s < PERF_S + AROUND_S:
            yield f"{start} `deadline` must be {PERF_S + AROUND_S:g} s or more, for etcd queries and cleanup"


@dataclass(frozen=True, slots=True)
class HostLoads:
    """Runs the etcdctl steps of one plan. `record_fact` takes a step index, a topic and a record."""

    plan: Plan
    clock: Clock
    events: EventQueue
    etcdctls: Mapping[str, Etcdctl]
    members: tuple[Host, ...]
    connect: Callable[[Host], Remote]
    note: Callable[[int, str, Mapping[str, object]], None]
    state_dir: str = STATE_DIR

    def start(self, step: Step, node: str, halted: threading.Event, ordered_unix_s: float) -> str | None:
        """Start the load in a thread that ends with LoadFinished, or return an error message.

        Nothing is sent to the host after `halted` is set. The latest start and the end count from `ordered_unix_s`,
        when the controller ordered the load.
        """
        if node not in self.etcdctls:
            return f"no etcd endpoint is known for {node}"
        work = partial(self._run, step, node, halted, ordered_unix_s)
        return None if in_thread(work, f"load-{node}") else NO_THREAD

    def _run(self, step: Step, node: str, halted: threading.Event, ordered_unix_s: float) -> None:
        ctl = self.etcdctls[node]
        remote = self.connect(ctl.host)
        try:
            self._measure(remote, ctl, step, "before")
            if halted.is_set():
                return
            most_s = step.deadline_s + SLACK_S
            outcome = remote.run(self._argv(step, ctl, ordered_unix_s), deadline_s=most_s)
            if isinstance(outcome, Unreachable) and outcome.reason in _PERHAPS_BEGUN:
                start_by, _ = load_bounds_unix_s(ordered_unix_s, step.deadline_s)
                halted.wait(max(0.0, start_by + 1.0 - self.clock.unix_s()))
            result = _result(step, node, outcome)
            # The load may have been killed to protect etcd, so delete keys only after a clean end.
            if result.verdict is Verdict.PASS and not halted.is_set():
                # If no thread can be started, `stressor cleanup` checks the keys later.
                with contextlib.suppress(RuntimeError):
                    self._clear(remote, ctl, step, halted)
            self.events.put(ev.LoadFinished(self.clock.now_s(), step.index, result))
        finally:
            remote.close()

    def _argv(self, step: Step, ctl: Etcdctl, ordered_unix_s: float) -> tuple[str, ...]:
        start_by, end_by = load_bounds_unix_s(ordered_unix_s, step.deadline_s)
        most_s = max(1, end_by - int(self.clock.unix_s()))
        run = self.plan.run
        scope = (
            "systemd-run",
            "--quiet",
            "--collect",
            "--scope",
            f"--unit=stressor-{run}_{step.index}",
        )
        marked = (f"--property=RuntimeMaxSec={most_s}", *ENVIRONMENT, f"STRESSOR_RUN={run}")
        entry = ("sh", "-c", ENTRY, "stressor-load", f"{self.state_dir}/{run}")
        times = (str(start_by), str(end_by))
        _, *asked = workload(step.kind).argv(step.params, step.warm_up_s + step.hold_s)
        return (*scope, *marked, *entry, *times, *ctl.words, *asked, f"--prefix={prefix(run)}")

    def _clear(self, remote: Remote, ctl: Etcdctl, step: Step, halted: threading.Event) -> None:
        """Delete the run's keys. The space that they used remains allocated."""
        below = prefix(self.plan.run)
        left = emptied(remote, ctl, below, halted.is_set)
        self.note(step.index, "etcd_keys", {"prefix": below, "left": left})
        if not halted.is_set():
            self._measure(remote, ctl, step, "after")

    def _measure(self, remote: Remote, ctl: Etcdctl, step: Step, when: str) -> None:
        """Record the database sizes and the API server processes."""
        found = [wire.to_dict(one) for one in sizes(remote, ctl, self.members)]
        about = {"cluster": self.plan.cluster, "run": self.plan.run}
        self.note(step.index, f"etcd_db_{when}", {**about, "members": found})
        servers = api_processes(self.members, self.connect)
        self.note(step.index, f"apiserver_starts_{when}", servers)


def _result(step: Step, node: str, outcome: Outcome) -> LoadResult:
    match outcome:
        case Completed():
            return _parsed(step, node, outcome)
        case TimedOut():
            why = f"no exit status was received within {outcome.after_s:.0f} s"
        case Unreachable():
            why = f"its output was lost: {outcome.reason}: {outcome.detail}"
    return LoadResult(node, Verdict.UNKNOWN, {}, (why,))


def _parsed(step: Step, node: str, ended: Completed) -> LoadResult:
    """Signals are reported as 128 + N, as in a shell. Complete output after too short a time means an interrupt."""
    code = 128 - ended.returncode if ended.returncode < 0 else ended.returncode
    text = b"\n".join((ended.stdout, ended.stderr)).decode("utf-8", "replace")
    requested_s = step.warm_up_s + step.hold_s
    found = workload(step.kind).parse(text, code, requested_s, node)
    if found.verdict is Verdict.PASS and ended.took_s < requested_s - EARLY_S:
        why = f"ended early: ran {ended.took_s:.1f} s of {requested_s:.1f} s"
        return LoadResult(node, Verdict.UNKNOWN, found.metrics, (why,))
    return found
