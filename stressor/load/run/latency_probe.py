"""Run the latency probe for a run: create its objects once the run is armed, and turn its histograms into events.

A probe that fails leaves a note and a gap in its data. Only a soak stops for that gap.
"""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace

from stressor.access.kube.client import find_proxy_url
from stressor.access.kube.model import is_transient_error
from stressor.access.kube.throttling import repeat_while_throttled
from stressor.access.ssh.dialer import NO_THREAD, try_start_thread
from stressor.base.common.clock import BootClock
from stressor.base.errors import KubeError
from stressor.base.model.hosts import Inventory
from stressor.base.model.plans import Plan
from stressor.base.model.signals import API_ENDPOINT_SOURCE, ProbeWindow
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import RunState
from stressor.load.run.launcher import API_DEADLINE_S, START_AGE_LIMIT_S, THROTTLED_LIMIT_S, LoadLauncher
from stressor.measure.probe import spec
from stressor.measure.probe.messages import ProbeRoute
from stressor.measure.probe.objects import CREATE_LIMIT_S, CreatedObjects, create_objects
from stressor.measure.probe.planning import list_probe_hosts
from stressor.measure.probe.process import ProbeProcess
from stressor.measure.probe.spec import MAX_SERVERS
from stressor.safety.cluster.api_servers import ApiServers

SETUP_LIMIT_S = START_AGE_LIMIT_S + API_DEADLINE_S + CREATE_LIMIT_S
"""After the run has stopped. The stop ends a wait for a throttled request at once."""
DELETE_DEADLINE_S = 20.0
SETUP_ATTEMPTS = 3
SETUP_RETRY_PAUSE_S = 0.5


class _SetupCancelledError(Exception):
    """The run stopped, or may have, while the probe waited to repeat a request."""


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
        self._stopped = threading.Event()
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
            self._report_problem(f"cannot start: {error}; API latency is not judged")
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
            self._stopped.set()
            return
        is_first, self._last_grant = self._last_grant is None, effect
        if is_first and not try_start_thread(self._create_objects, "probe-setup"):
            self._setup_ended.set()
            self._report_problem(f"cannot start: {NO_THREAD}")
        if self._object_count:
            until_s = self._run.clock.anchor_s + effect.until_s
            self._process.grant(
                until_s, may_write=effect.may_write, object_count=self._object_count, rate_per_s=effect.rate_per_s
            )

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
            remedy = f"run `stressor cleanup --run {self._plan.run}`"
            self._report_problem(f"cannot delete the namespace {self._plan.namespace}: {problem}; {remedy}")

    def close(self) -> None:
        if self._process is not None:
            self._process.close()

    def _create_objects(self) -> None:
        assert self._run is not None
        launcher = self._run.launcher
        try:
            if not launcher.journal.sync(START_AGE_LIMIT_S):
                self._report_problem("cannot start: the journal could not be synced to disk")
            elif not launcher.halted.is_set():
                self._may_have_namespace = True
                # Only a soak's baseline waits for this, as long as the run's deadline has time for it (I2).
                created = repeat_while_throttled(
                    self._apply_with_retries, THROTTLED_LIMIT_S, self._wait_while_throttled
                )
                self._object_count = created.per_server
                if created.error:
                    self._report_problem(_describe_missing_objects(created))
        except _SetupCancelledError:
            pass  # The run reports its own stop.
        except (KubeError, RuntimeError) as error:
            self._report_problem(_describe_missing_objects(CreatedObjects(0, str(error))))
        finally:
            self._setup_ended.set()

    def _apply_with_retries(self) -> CreatedObjects:
        """A repeat is safe even if the failed request took effect: the objects have fixed names and start no load."""
        for _ in range(SETUP_ATTEMPTS - 1):
            try:
                created = self._apply_objects()
                if created.per_server:
                    return created
            except KubeError as error:
                if not is_transient_error(error):
                    raise
            self._wait_for_repeat(SETUP_RETRY_PAUSE_S)
        return self._apply_objects()

    def _apply_objects(self) -> CreatedObjects:
        """Create the namespace and the ConfigMaps, or adopt those of an earlier attempt. Raises KubeError."""
        assert self._run is not None
        launcher = self._run.launcher
        launcher.ensure_namespace()
        return create_objects(launcher.kube, self._plan, self._server_count, launcher.halted)

    def _wait_while_throttled(self, wait_s: float) -> None:
        self._report_problem(
            f"starts late: the API server throttled the creation of its objects, which is repeated in {wait_s:g} s"
            f" (limit {THROTTLED_LIMIT_S:g} s in all); if the first phase is inconclusive, run it again"
        )
        self._wait_for_repeat(wait_s)

    def _wait_for_repeat(self, wait_s: float) -> None:
        """Wait, and then check that the run goes on. Objects that are created after its cleanup would stay (I3).

        The launcher's wait does not fit: it sends heartbeats, which would hide a hung controller from the guards.
        """
        assert self._run is not None
        if self._stopped.wait(wait_s):
            raise _SetupCancelledError
        # A process that was suspended meanwhile may not have noticed an abort yet. Its last grant is then old.
        assert self._last_grant is not None
        expired_for_s = self._run.clock.now_s() - self._last_grant.until_s
        if expired_for_s > START_AGE_LIMIT_S:
            raise _SetupCancelledError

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
        return f"cannot create its ConfigMaps: {created.error}; API latency is not judged"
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


def select_probe_routes(inventory: Inventory, servers: ApiServers) -> tuple[ProbeRoute, ...]:
    """Return a route to each server that accepts the kubeconfig's identity. A host's own credentials are never used.

    The kubeconfig's endpoint stands for all other servers. It is probed once and under its own name, because the
    server behind it is unknown. Raises KubeError.
    """
    accesses = servers.select_all(list_probe_hosts(inventory))
    routes = [
        ProbeRoute(
            name,
            access.target.url,
            tunnel_host=inventory.get_host(name) if access.tunnel_address else None,
            tunnel_address=access.tunnel_address,
        )
        for name, access in accesses.items()
        if access.target is not None
    ]
    if not routes or len(routes) < len(accesses):
        proxy_url = find_proxy_url(servers.load_identity()[0])
        routes.append(ProbeRoute(API_ENDPOINT_SOURCE, servers.get_endpoint_target().url, proxy_url))
    return tuple(routes[:MAX_SERVERS])
