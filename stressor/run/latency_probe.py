"""Run the latency probe for a run: create its objects once the run is armed, and turn its histograms into events.

A probe that fails leaves a note and a gap in its data. It never stops the run.
"""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace

from stressor.cluster.api_servers import ApiServers
from stressor.common.clock import BootClock
from stressor.controller import effects as fx
from stressor.controller import events as ev
from stressor.controller.state import RunState
from stressor.errors import KubeError
from stressor.model import Inventory, Plan, ProbeWindow
from stressor.probe import spec
from stressor.probe.objects import CREATE_LIMIT_S, CreatedObjects, create_objects
from stressor.probe.process import ProbeProcess
from stressor.probe.routes import select_probe_routes
from stressor.run.launcher import API_DEADLINE_S, START_AGE_LIMIT_S, LoadLauncher
from stressor.ssh.dialer import NO_THREAD, try_start_thread

SETUP_LIMIT_S = START_AGE_LIMIT_S + API_DEADLINE_S + CREATE_LIMIT_S
DELETE_DEADLINE_S = 20.0


@dataclass(frozen=True, slots=True)
class _ActiveRun:
    clock: BootClock
    launcher: LoadLauncher
    notify: Callable[[str], None]


class LatencyProbe:
    """The probe of one run. It does nothing if the plan has none."""

    def __init__(self, plan: Plan) -> None:
        self._plan = plan
        self._process: ProbeProcess | None = None
        self._server_count = 0
        self._run: _ActiveRun | None = None
        self._early_problems = list[str]()
        self._last_grant: fx.GrantProbe | None = None
        self._setup_ended = threading.Event()
        self._object_count = 0
        self._may_have_namespace = self._has_run_cleanup = False

    def start_process(self, inventory: Inventory, servers: ApiServers) -> None:
        """Start the process and wait for its connections. It sends no request before the first grant."""
        plan = self._plan
        if not plan.probe_rate_per_s:
            return
        try:
            routes, credentials = select_probe_routes(inventory, servers), servers.load_identity()[1]
            self._process = ProbeProcess(
                routes,
                credentials,
                plan.namespace,
                plan.probe_rate_per_s,
                self._publish_windows,
                self._report_problem,
                limits_s=plan.probe_limits_s,
            )
        except (OSError, RuntimeError, KubeError) as error:
            self._report_problem(f"cannot start: {error}; API latency comes from /readyz")
            return
        self._server_count = len(routes)
        self._process.wait_until_ready()

    def attach(self, clock: BootClock, launcher: LoadLauncher, notify: Callable[[str], None]) -> None:
        """Connect the probe to the run. `notify` receives notes for the operator."""
        self._run = _ActiveRun(clock, launcher, notify)
        while self._early_problems:
            notify(self._early_problems.pop(0))

    def execute_effect(self, effect: fx.GrantProbe | fx.StopProbe) -> None:
        """Forward a grant or the stop without blocking. The first grant starts the creation of the probe's objects."""
        if self._process is None or self._run is None:
            return
        if isinstance(effect, fx.StopProbe):
            self._process.stop()
            return
        is_first, self._last_grant = self._last_grant is None, effect
        if is_first and not try_start_thread(self._create_objects, "probe-setup"):
            self._setup_ended.set()
            self._report_problem(f"cannot start: {NO_THREAD}")
        if self._object_count:
            until_s = self._run.clock.anchor_s + effect.until_s
            self._process.grant(until_s, may_write=effect.may_write, object_count=self._object_count)

    def observe_event(self, _state: RunState, _event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
        self._has_run_cleanup |= any(isinstance(effect, fx.CleanUp) for effect in effects)

    def delete_unused_namespace(self) -> None:
        """Delete what the probe created if the run ended before any load, and so had no cleanup."""
        if self._run is None or self._last_grant is None or self._has_run_cleanup:
            return
        self._setup_ended.wait(SETUP_LIMIT_S)
        if not self._may_have_namespace:
            return
        try:
            is_gone = not self._run.launcher.kube.delete_run(self._plan.run, deadline_s=DELETE_DEADLINE_S).remaining
            problem = "" if is_gone else f"it still exists after {DELETE_DEADLINE_S:g} s"
        except KubeError as error:
            problem = str(error)
        if problem:
            remedy = f"run stressor cleanup --run {self._plan.run}"
            self._report_problem(f"cannot delete the namespace {self._plan.namespace}: {problem}; {remedy}")

    def close(self) -> None:
        if self._process is not None:
            self._process.close()

    def _create_objects(self) -> None:
        assert self._run is not None
        plan, launcher = self._plan, self._run.launcher
        try:
            if not launcher.journal.sync(START_AGE_LIMIT_S):
                self._report_problem("cannot start: the journal could not be synced to disk")
            elif not launcher.halted.is_set():
                self._may_have_namespace = True
                launcher.ensure_namespace()
                created = create_objects(launcher.kube, plan, self._server_count, launcher.halted)
                self._object_count = created.per_server
                if created.error:
                    self._report_problem(_describe_missing_objects(created))
        except (KubeError, RuntimeError) as error:
            self._report_problem(_describe_missing_objects(CreatedObjects(0, str(error))))
        finally:
            self._setup_ended.set()

    def _publish_windows(self, windows: tuple[ProbeWindow, ...]) -> None:
        assert self._run is not None
        clock = self._run.clock
        on_run_clock = tuple(
            replace(
                window, from_s=round(window.from_s - clock.anchor_s, 3), to_s=round(window.to_s - clock.anchor_s, 3)
            )
            for window in windows
        )
        self._run.launcher.events.put(ev.ProbeMeasured(clock.now_s(), on_run_clock))

    def _report_problem(self, text: str) -> None:
        (self._early_problems.append if self._run is None else self._run.notify)(text)


def _describe_missing_objects(created: CreatedObjects) -> str:
    if not created.per_server:
        return f"cannot create its ConfigMaps: {created.error}; API latency comes from /readyz"
    return (
        f"it has only {created.per_server} of {spec.OBJECTS_PER_SERVER} ConfigMaps per server, and skips writes while"
        f" all are busy: {created.error}; check the quotas and admission webhooks for ConfigMaps"
    )


@contextmanager
def open_latency_probe(plan: Plan, inventory: Inventory, servers: ApiServers) -> Iterator[LatencyProbe]:
    probe = LatencyProbe(plan)
    try:
        probe.start_process(inventory, servers)
        yield probe
    finally:
        probe.close()
