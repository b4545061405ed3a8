"""Run `readiness` or `staging-full` on a `SuiteCluster` in virtual time, with the real planning, controller and report.

The loads of the hold and the burst are only modelled.
"""

import math
import shlex
from collections.abc import Callable
from dataclasses import dataclass, replace

from stressor.base import wire
from stressor.base.model.outcomes import LoadResult, StopReason, Verdict
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.parts import find_fill_part, find_paced_part, format_result_source, list_part_steps
from stressor.lab.simulation.api_generator import ApiGenerator
from stressor.lab.simulation.api_models import STALL_RANGE_S
from stressor.lab.simulation.capacity_cluster import Interruption
from stressor.measure.registry import TRAITS_BY_KIND
from stressor.measure.report.builder import build_report
from stressor.measure.soak.events_model import API_POLL_TOPIC, HOST_POLL_TOPIC, HOSTS_TOPIC, Poll
from stressor.measure.soak.step_levels import read_step_levels
from stressor.measure.workloads.api_distributed import spec as api_spec
from stressor.measure.workloads.api_distributed.parse import OFFERED
from stressor.measure.workloads.base import need_params
from stressor.measure.workloads.base.fill_rules import READY_METRIC
from stressor.measure.workloads.base.leftovers import LEFTOVERS_TOPIC, MIN_READINGS, LeftoverCount, LeftoverKind
from stressor.measure.workloads.base.paced_pods import CHURN_TOPIC, ChurnRecord
from stressor.measure.workloads.service_traffic import spec as traffic_spec
from tests.support.journals import build_event_item, build_journal
from tests.support.pod_events import build_timing, build_watched_step
from tests.support.suite_clusters import CONTROL_PLANE, LARGE, plan_command
from tests.support.suite_run import SuiteRun


@dataclass(frozen=True)
class Faults:
    """Each function gets the run once a second. `is_slow`: some requests time out. `is_down`: all of them do.

    The API stalls every `stall_period_s`, as etcd's compaction makes it, and for as long as in a simulated search.
    """

    is_slow: Callable[[StagingRun], bool] = lambda _run: False
    is_down: Callable[[StagingRun], bool] = lambda _run: False
    is_stop_due: Callable[[StagingRun], bool] = lambda _run: False
    is_disk_slow: Callable[[StagingRun], bool] = lambda _run: False
    stall_period_s: float = math.inf


NO_FAULTS = Faults()
SMALL = replace(
    LARGE, workers=2, cores=2, memory_mib=4096, available_mib=3200, server_limit_per_s=800.0, has_shared_storage=True
)
SLOW_FSYNC_S = 0.15
"""Ten seconds of this fire the gate."""


class StagingRun(SuiteRun):
    def __init__(self, cluster, plan, faults, seed):
        self.faults, self.fill, self.full_s, self.churn_count = faults, None, None, 0
        super().__init__(cluster, plan, seed)
        self.stall = Interruption()
        if math.isfinite(faults.stall_period_s):
            self.stall = Interruption(-self.rng.uniform(0.0, faults.stall_period_s))

    def has_load(self, phase):
        return self._is_loaded(self.clock.now_s()) and self.state.step.phase == phase

    def get_time_since_start_s(self, phase):
        """Return how long ago the phase's first load was ordered; 0 before that."""
        starts_s = [at_s for at_s, start in self.list_effects(fx.StartLoad) if start.step.phase == phase]
        return self.clock.now_s() - starts_s[0] if starts_s else 0.0

    def _execute_one(self, effect, now_s):
        match effect:
            case fx.StartLoad() if effect.step.has_fill:
                self._start_fill(find_fill_part(effect.step), now_s)
            case fx.AddLoad():
                self._start_load(effect.step, now_s)
            case fx.GrantRequests(is_churn=True):
                self._churn_pods(effect, now_s)
            case fx.GrantRequests() if self.state.step.has_fill:
                if effect.last and not effect.count:
                    self._drain_pods(now_s)
            case _:
                super()._execute_one(effect, now_s)

    def _start_fill(self, fill, now_s):
        self.fill, self.has_lists = fill, False
        self.full_s = now_s + 10.0 + fill.params["held_pods"] / min(1.0, self.cluster.pod_starts_per_s)
        self.events.put(ev.LoadCreated(now_s, fill.index))
        for node in fill.nodes:
            self.events.put(ev.PodsChecked(now_s, fill.index, node, ev.PodFinding.MARKED))

    def _drain_pods(self, now_s):
        verdict = Verdict.PASS if self.full_s is None else Verdict.UNKNOWN
        self.full_s = None
        for node, pods in need_params.read_layout(self.fill.params).items():
            self._finish_part(self.fill, node, verdict, {READY_METRIC: need_params.count_pods(pods)}, now_s)

    def _churn_pods(self, grant, now_s):
        part = find_paced_part(self.state.step, TRAITS_BY_KIND)
        for _ in range(grant.count):
            node = part.nodes[self.churn_count % len(part.nodes)]
            self.churn_count += 1
            took_s = 1 / self.cluster.pod_starts_per_s + self.rng.uniform(0.5, 1.5) + self.stall.compute_wait_s(now_s)
            self.record_fact(part.index, CHURN_TOPIC, wire.to_dict(ChurnRecord(node, ((now_s, took_s),))))
        for node in part.nodes if grant.last else ():
            for kind in list(LeftoverKind) * MIN_READINGS:
                self.record_fact(part.index, LEFTOVERS_TOPIC, wire.to_dict(LeftoverCount(node, kind, 0, "")))
            self._finish_part(part, node, Verdict.PASS, {}, now_s)

    def _finish_part(self, part, node, verdict, metrics, now_s):
        result = LoadResult(format_result_source(node, part.kind), verdict, metrics)
        self.events.put(ev.LoadFinished(now_s, part.index, result))

    def _report_health(self, now_s):
        super()._report_health(now_s)
        if self.state.step.kind == "soak":
            # The report counts a soak's time only up to the guards' last answer.
            self.items += [
                build_event_item(ev.GuardAcknowledged(now_s, host, "beat", 0.01)) for host in self.plan.guarded
            ]
        if self.full_s is not None and now_s >= self.full_s:
            self.full_s = None
            self.events.put(ev.PodsFilled(now_s, self.fill.index))
        if self.faults.is_stop_due(self):
            self.events.put(ev.StopRequested(now_s, StopReason.OPERATOR, "planted"))

    def _serve_requests(self, now_s):
        for part in list_part_steps(self.load.step) if self._is_loaded(now_s) else ():
            if part.kind == api_spec.KIND:
                self._raise_rate(part, now_s - self.load.from_s)
        return super()._serve_requests(now_s)

    def _raise_rate(self, part, elapsed_s):
        """Like the real generator, it reports only the last rate."""
        rates_per_s = [*api_spec.list_rises(part.params["requests_per_s"]), part.params["requests_per_s"]]
        rate_per_s = rates_per_s[min(int(elapsed_s / api_spec.RISE_S), len(rates_per_s) - 1)]
        if self.load.generator is None or self.load.generator.rate_per_s != rate_per_s:
            in_flight = api_spec.count_connections(part.params)
            self.load.generator = ApiGenerator(rate_per_s, self.cluster.api_limit_per_s, in_flight)

    def _compute_stall_s(self, at_s):
        period_s = self.faults.stall_period_s
        if at_s >= self.stall.from_s + period_s:
            self.stall = Interruption(self.stall.from_s + period_s, self.rng.uniform(*STALL_RANGE_S))
        return self.stall.compute_wait_s(at_s)

    def _compute_fsync_s(self, deviations):
        return SLOW_FSYNC_S if self.faults.is_disk_slow(self) else super()._compute_fsync_s(deviations)

    def _draw_probe_windows(self, now_s):
        for window in super()._draw_probe_windows(now_s):
            if self.faults.is_down(self):
                yield replace(window, counts=(), timeouts=sum(count for _, count in window.counts))
            else:
                yield replace(window, timeouts=window.timeouts + self.faults.is_slow(self))

    def _finish_load(self, now_s):
        step = self.load.step
        if step.kind == "density":
            self._record_burst(step)
        if step.kind == "soak":
            self._finish_hold(self.load, now_s)
        super()._finish_load(now_s)

    def _record_burst(self, step):
        timings = [build_timing(1.0 + number / self.cluster.pod_starts_per_s) for number in range(step.params["pods"])]
        for fact in build_watched_step(step.index, timings, nodes=step.nodes).facts:
            self.record_fact(step.index, fact.topic, fact.data)

    def _finish_hold(self, load, now_s):
        step, verdict = load.step, Verdict.UNKNOWN if load.was_killed else Verdict.PASS
        self.record_fact(step.index, HOSTS_TOPIC, {"unloaded": []})
        for topic in (API_POLL_TOPIC, HOST_POLL_TOPIC):
            self.record_fact(step.index, topic, Poll(now_s, api_server_count=len(CONTROL_PLANE)))
        for part in list_part_steps(step):
            if part.kind == api_spec.KIND:
                self._finish_part(part, part.nodes[0], verdict, self._measure_requests(load, part), now_s)
            for position, node in enumerate(part.nodes) if part.kind == traffic_spec.KIND else ():
                checks = ("dns", "service", f"pod_{(position + 1) % len(part.nodes)}")
                metrics = {f"{check}_sent_count": traffic_spec.LOOKUPS_PER_S * part.hold_s for check in checks}
                self._finish_part(part, node, verdict, metrics, now_s)

    def _measure_requests(self, load, part):
        if load.was_killed:
            return {}
        metrics = load.generator.build_metrics(self.api_model.error_share)
        held_s = part.hold_s - api_spec.RISE_S * len(api_spec.list_rises(load.generator.rate_per_s))
        made, asked = metrics[OFFERED] * held_s, load.generator.rate_per_s * held_s
        return {**metrics, "requests_made_count": made, "requests_asked_count": asked}

    def _measure_load(self, load):
        step = load.step
        if step.kind not in ("cpu", "soak") or step.phase in self.plan.ramps:
            return super()._measure_load(load)
        wall_s = step.warm_up_s + step.hold_s
        cores = read_step_levels(step.params, step.parts).cores or 0.0
        return {"cpu_time_s": cores * wall_s, "wall_s": wall_s, "written_bytes": 2.0**40}


def simulate_plan(cluster, plan, command, faults=NO_FAULTS, seed=1):
    journal = build_journal(StagingRun(cluster, plan, faults, seed).run_to_end().items)
    argv = tuple(shlex.split(command))
    header = replace(journal.header, run=plan.run, cluster=plan.cluster, suite=plan.suite, argv=argv)
    return build_report(replace(journal, header=header))


def simulate_suite(cluster, command, folder, faults=NO_FAULTS):
    """Return the report of a `stressor run` command."""
    return simulate_plan(cluster, replace(plan_command(cluster, command, folder), run="r1"), command, faults)
