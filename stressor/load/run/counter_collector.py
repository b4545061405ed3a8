"""Read the counters of Kubernetes' own processes before and after a step whose cost is measured.

CPU time and memory come from /proc, over SSH. Counts of work come from each program's /metrics.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from stressor.access.ssh.base import Remote
from stressor.access.ssh.query import QueryFailure, get_value, run_query
from stressor.base import wire
from stressor.base.model.hosts import Host, Inventory, Role
from stressor.base.model.plans import Plan, Step
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.quorum import list_etcd_hosts
from stressor.engine.controller.state import STOPPED_STAGES, RunState, Stage
from stressor.load.run.work_reader import WorkReader
from stressor.measure.registry import plan_step_costs
from stressor.measure.report.live.duration import estimate_wait_s
from stressor.measure.workloads.base.collector_threads import start_collector
from stressor.measure.workloads.base.driver import PROCESS_QUERY_TIMEOUT_S, FactRecorder
from stressor.measure.workloads.base.process_costs import COUNTERS_TOPIC, CounterReading, ReadingPoint
from stressor.measure.workloads.base.process_counters import COUNTERS_QUERY, Program
from stressor.measure.workloads.base.work_counts import IDLE_FROM_S, IDLE_UNTIL_S, WORK_TOPIC, Window, WorkReading


@dataclass(slots=True)
class CounterCollector:
    """An observer of the controller. Each login and reading has a thread and a deadline, so it never blocks."""

    plan: Plan
    inventory: Inventory
    connect: Callable[[Host], Remote]
    record_fact: FactRecorder
    build_work_reader: Callable[[Program, Remote], WorkReader]
    _remotes: dict[str, Remote] = field(default_factory=dict, init=False)
    _logged_in: set[str] = field(default_factory=set, init=False)
    _started: set[tuple[int, ReadingPoint]] = field(default_factory=set, init=False)
    _work_readers: dict[int, list[WorkReader]] = field(default_factory=dict, init=False)
    _started_idle: set[tuple[int, ReadingPoint]] = field(default_factory=set, init=False)
    _idle_readings: dict[int, list[WorkReading]] = field(default_factory=dict, init=False)

    def __post_init__(self) -> None:
        # Choosing a backend reads known_hosts, and the event loop must never wait for a disk. The login comes later.
        hosts = {host.name: host for step in self.plan.steps for host in self._list_hosts(step)}
        self._remotes = {name: self.connect(host) for name, host in hosts.items()}
        for step in self.plan.steps:
            programs = self._list_counted_programs(step)
            readers = [self.build_work_reader(program, self._remotes[host]) for program, host in programs]
            self._work_readers[step.index] = readers
            if any(program is Program.KUBELET for program, _ in programs):
                self._idle_readings[step.index] = []

    def observe_event(self, state: RunState, event: ev.Event, _effects: tuple[fx.Effect, ...]) -> None:
        if state.stage is Stage.ENDED:
            while self._remotes:
                start_collector(self._remotes.popitem()[1].close, "counters-logout")
        # After a stop, no login or command may compete with the kill.
        if state.stop is not None:
            return
        if state.stage in (Stage.BASELINE, Stage.COOLING):
            # After a slow login, the first reading would miss the first pods.
            for step in (state.step,) if state.stage is Stage.BASELINE else state.upcoming_steps[:1]:
                self._log_in(step)
        if isinstance(event, ev.Tick):
            self._read_idle_kubelets(state, event.at_s)
        point = _get_due_point(state, event.at_s)
        if point is not None and (state.step.index, point) not in self._started:
            self._started.add((state.step.index, point))
            for host in self._list_hosts(state.step):
                read = partial(self._record_reading, state.step.index, host.name, self._remotes[host.name], point)
                start_collector(read, "counters")
            for reader in self._work_readers.get(state.step.index, ()):
                start_collector(partial(self._record_work, state.step.index, reader, point), "work")

    def _list_counted_programs(self, step: Step) -> list[tuple[Program, str]]:
        plan = plan_step_costs(step)
        if plan is None or not plan.counts_work:
            return []
        hosts = self._list_hosts(step)
        if not plan.is_on_control_plane:
            return [(Program.KUBELET, host.name) for host in hosts]
        members = list_etcd_hosts(hosts)
        # A member without an `apiserver_url` runs only etcd.
        servers = [(Program.API_SERVER, host.name) for host in hosts if host.apiserver_url or host not in members]
        return [*servers, *((Program.ETCD, host.name) for host in members)]

    def _read_idle_kubelets(self, state: RunState, at_s: float) -> None:
        for step in self._idle_readings:
            point = _get_due_idle_point(state, step, at_s)
            if point is not None and (step, point) not in self._started_idle:
                self._started_idle.add((step, point))
                for reader in self._work_readers[step]:
                    start_collector(partial(self._keep_idle_reading, step, reader, point), "work")

    def _keep_idle_reading(self, step: int, reader: WorkReader, point: ReadingPoint) -> None:
        """A journal has the facts of a step only after its start."""
        self._idle_readings[step].append(reader.read_work(Window.IDLE, point))

    def _record_work(self, step: int, reader: WorkReader, point: ReadingPoint) -> None:
        readings = [reader.read_work(Window.LOAD, point)]
        if point is ReadingPoint.AFTER:
            readings += self._idle_readings.get(step, ())
        for reading in readings:
            self.record_fact(step, WORK_TOPIC, wire.to_dict(reading))

    def _list_hosts(self, step: Step) -> list[Host]:
        plan = plan_step_costs(step)
        if plan is None:
            return []
        if plan.is_on_control_plane:
            # All of them, because a load balancer may choose the server, and every etcd member stores each write.
            return [host for host in self.inventory.hosts if host.roles & {Role.CONTROL_PLANE, Role.ETCD}]
        return [self.inventory.get_host(name) for name in step.nodes]

    def _log_in(self, step: Step) -> None:
        for host in self._list_hosts(step):
            if host.name not in self._logged_in:
                self._logged_in.add(host.name)
                log_in = partial(self._remotes[host.name].run, ("true",), deadline_s=PROCESS_QUERY_TIMEOUT_S)
                start_collector(log_in, "counters-login")

    def _record_reading(self, step: int, host: str, remote: Remote, point: ReadingPoint) -> None:
        """A reading is not repeated after a timeout: by then, it would no longer belong to its point."""
        counters = run_query(remote, COUNTERS_QUERY, PROCESS_QUERY_TIMEOUT_S)
        problem = counters.reason if isinstance(counters, QueryFailure) else ""
        self.record_fact(step, COUNTERS_TOPIC, wire.to_dict(CounterReading(host, point, get_value(counters), problem)))


def _get_due_point(state: RunState, at_s: float) -> ReadingPoint | None:
    """A fill is measured until its pods are Ready. Other load is measured over its hold."""
    if state.stage is Stage.STARTING:
        return ReadingPoint.BEFORE if state.is_paced else None
    if state.stage is not Stage.LOADING:
        return None
    if state.is_paced:
        return None if state.filled_s is None else ReadingPoint.AFTER
    # A second early, because the step's last requests end the stage.
    return ReadingPoint.AFTER if at_s - state.stage_since_s >= state.step.hold_s - 1.0 else ReadingPoint.BEFORE


def _get_due_idle_point(state: RunState, index: int, at_s: float) -> ReadingPoint | None:
    """The plan leaves the node of that step without load for this long (`allow_idle_time`)."""
    steps = state.plan.steps
    is_active = state.stage is not Stage.ARMING and state.stage not in STOPPED_STAGES
    is_ahead = state.stage is Stage.BASELINE or state.step_index < index
    is_pause = state.stage in (Stage.BASELINE, Stage.COOLING)
    if not is_active or not is_ahead or not (is_pause or set(state.step.nodes).isdisjoint(steps[index].nodes)):
        return None
    wait_s = estimate_wait_s(state, index, at_s)
    if wait_s <= IDLE_UNTIL_S:
        return ReadingPoint.AFTER
    return ReadingPoint.BEFORE if wait_s <= IDLE_FROM_S else None
