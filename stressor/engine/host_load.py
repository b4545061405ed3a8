"""Load on a host outside of pods: writes to etcd, by etcdctl beside a member.

It has the same bounds as a load in a pod, and the same events come of it. It runs in a transient
scope that carries the run's name, by which the guards know it for load and kill it whole; it ends
by `timeout`, by the scope's RuntimeMaxSec, by the guard's deadline and by the host timer, each
alone (I2). The SSH session that has started it brings its output; should that one break, the load
is still the guards' to see and to end.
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
from stressor.workloads.job import checked_run

SLACK_S = 5.0
"""Beyond the load's own end: for the login, and for its last words."""
_PERHAPS_BEGUN = frozenset({UnreachableReason.LOST, UnreachableReason.SILENT, UnreachableReason.PROTOCOL})
"""The host may have the command, and no process for it yet: a proof would find nothing, and the
next step begin. Such load has ended when it can start no more, and the guards see none."""
AROUND_S = 90.0
"""For what is asked of slow hosts before the writes (18 s) and done after them (70 s), at worst. A
deadline in the midst of it would stop the run, as if the cluster had suffered."""
EARLY_S = 1.0
"""So much less than its whole time, and it was ended early."""

ENTRY = """\
refuse() {
    echo "stressor: $*" >&2
    exit 78
}
folder=$1 start_by=$2 end_by=$3
shift 3
[ -s "$folder/guard.pid" ] || refuse "no guard of this run is here"
[ -e "$folder/tombstone" ] && refuse "the run was stopped here"
now=$(date +%s) || refuse "the clock cannot be read"
[ "$now" -le "$start_by" ] || refuse "$((now - start_by)) s too late"
left=$((end_by - now))
[ "$left" -gt 0 ] || refuse "its end is past"
exec timeout -s KILL "$left" "$@" </dev/null
"""
# It begins inside the scope. A kill lays its tombstone first and looks for load then: so either it
# finds this shell, or this shell finds the tombstone.


def prefix(run: str) -> str:
    """Where in etcd a run writes, and nowhere else. Raises ValueError for what is no run's name:
    all that is below this is deleted."""
    return f"/stressor/{checked_run(run)}/"


def on_hosts(plan: Plan) -> tuple[Step, ...]:
    """The steps whose load is a program on a host."""
    needs = ((step, workload(step.kind).needs(step.params)) for step in plan.steps)
    return tuple(step for step, need in needs if need.on_host and not need.from_here)


def writing(plan: Plan) -> tuple[Step, ...]:
    """The steps that write to etcd, by whichever client."""
    return tuple(step for step in plan.steps if step.kind == control_plane.KIND)


def flaws(plan: Plan, inventory: Inventory) -> Iterator[str]:
    """Why writes to etcd could not be carried out as they are planned, by the files alone."""
    members = {host.name for host in etcd_hosts(inventory.hosts)}
    if writing(plan):
        # Each write is synced on a disk that the etcd of another cluster may use, too.
        yield from bystander_flaws(inventory)
    for step in writing(plan):
        start = f"step {step.index} ({step.phase}):"
        if len(step.nodes) != 1:
            yield f"{start} etcd is written to from one member: placement needs `count: 1`"
        for node in step.nodes:
            if node not in members:
                yield f"{start} {node} has no member of etcd"
        if step.warm_up_s or step.hold_s != PERF_S:
            yield f"{start} `check perf` writes for {PERF_S:g} s: `hold: {PERF_S:g}s`, no warm_up"
        if step.deadline_s < PERF_S + AROUND_S:
            yield f"{start} `deadline` must be {PERF_S + AROUND_S:g} s or more, for looks at etcd"


@dataclass(frozen=True, slots=True)
class HostLoads:
    """Starts the steps of one plan that are no pods. `etcdctls`: how each of their nodes is worked
    on. `note` keeps what was looked up for a step in the journal: its index, a topic, a record."""

    plan: Plan
    clock: Clock
    events: EventQueue
    etcdctls: Mapping[str, Etcdctl]
    members: tuple[Host, ...]
    connect: Callable[[Host], Remote]
    note: Callable[[int, str, Mapping[str, object]], None]
    state_dir: str = STATE_DIR

    def start(self, step: Step, node: str, halted: threading.Event, ordered_unix_s: float) -> str | None:
        """Begin, in a thread that ends with a LoadFinished; why not, in words, where nothing was
        begun. Once `halted` is set nothing more is sent to the host. The load's last start and its
        end count from `ordered_unix_s`, when the decider wanted it."""
        if node not in self.etcdctls:
            return f"not known how to reach the etcd of {node}"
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
            # What was killed may have been killed for etcd's sake: then nobody writes to it now.
            if result.verdict is Verdict.PASS and not halted.is_set():
                # Without a thread for it nobody has seen the keys go: `stressor cleanup` looks.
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
        """Nothing of the run stays in etcd but the room that its keys have taken."""
        below = prefix(self.plan.run)
        left = emptied(remote, ctl, below, halted.is_set)
        self.note(step.index, "etcd_keys", {"prefix": below, "left": left})
        if not halted.is_set():
            self._measure(remote, ctl, step, "after")

    def _measure(self, remote: Remote, ctl: Etcdctl, step: Step, when: str) -> None:
        """How large etcd's files are, and which processes serve the API."""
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
            why = f"no end of it was heard of within {outcome.after_s:.0f} s"
        case Unreachable():
            why = f"its output was lost: {outcome.reason}: {outcome.detail}"
    return LoadResult(node, Verdict.UNKNOWN, {}, (why,))


def _parsed(step: Step, node: str, ended: Completed) -> LoadResult:
    """A signal is told as a shell tells it. Output that is whole after too short a time is that of
    an interrupt."""
    code = 128 - ended.returncode if ended.returncode < 0 else ended.returncode
    text = b"\n".join((ended.stdout, ended.stderr)).decode("utf-8", "replace")
    requested_s = step.warm_up_s + step.hold_s
    found = workload(step.kind).parse(text, code, requested_s, node)
    if found.verdict is Verdict.PASS and ended.took_s < requested_s - EARLY_S:
        why = f"ended early: ran {ended.took_s:.1f} s of {requested_s:.1f} s"
        return LoadResult(node, Verdict.UNKNOWN, found.metrics, (why,))
    return found
