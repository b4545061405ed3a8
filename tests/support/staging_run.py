"""Run `staging-full` on a `SuiteCluster` in virtual time, with the real planning of its follow-up run.

The stages' load and the burst are only modelled. The stages are judged by the real code.
"""

import shlex
from collections.abc import Callable
from dataclasses import dataclass, replace

from stressor.base.model.outcomes import LoadResult, StopReason, Verdict
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.parts import format_result_source, list_part_steps
from stressor.engine.journal.records import RecordKind
from stressor.load.run.follow_up import is_follow_up_due
from stressor.measure.report.builder import build_report
from stressor.measure.report.results.phases import evaluate_latest_stage
from stressor.measure.soak.events_model import API_POLL_TOPIC, HOST_POLL_TOPIC, HOSTS_TOPIC, Poll
from stressor.measure.soak.step_levels import read_step_levels
from stressor.measure.workloads.api_distributed.parse import OFFERED
from stressor.measure.workloads.base.fill_rules import READY_METRIC
from tests.support.journals import build_event_item, build_journal
from tests.support.pod_events import build_timing, build_watched_step
from tests.support.suite_clusters import fit_command
from tests.support.suite_run import SuiteRun


@dataclass(frozen=True)
class Faults:
    """Each function gets the run once a second. `is_slow`: some requests time out. `is_down`: all of them do."""

    is_slow: Callable[[StagingRun], bool] = lambda _run: False
    is_down: Callable[[StagingRun], bool] = lambda _run: False
    is_stop_due: Callable[[StagingRun], bool] = lambda _run: False


NO_FAULTS = Faults()


class StagingRun(SuiteRun):
    def __init__(self, cluster, plan, faults):
        self.faults, self.filled_step, self.full_s = faults, None, None
        super().__init__(cluster, plan, seed=1)

    def has_load(self, phase, stage=None):
        step = self.state.step
        return self._is_loaded(self.clock.now_s()) and (step.phase, step.params.get("stage")) == (phase, stage)

    def get_time_since_start_s(self, phase):
        """Return how long ago the phase's first load was ordered; 0 before that."""
        starts_s = [at_s for at_s, start in self.list_effects(fx.StartLoad) if start.step.phase == phase]
        return self.clock.now_s() - starts_s[0] if starts_s else 0.0

    def _execute_one(self, effect, now_s):
        match effect:
            case fx.StartLoad() if effect.step.has_fill:
                self.filled_step = effect.step
                self.full_s = now_s + 10.0 + max(int(part.params.get("held_pods", 0)) for part in effect.step.parts)
                self.events.put(ev.LoadCreated(now_s, effect.step.index))
            case fx.AddLoad():
                self._start_load(effect.step, now_s)
            case fx.GrantRequests() if self.filled_step is not None:
                if effect.last and not effect.count:
                    self._drain_pods(now_s)
            case fx.JudgeStage():
                stage = evaluate_latest_stage(build_journal(self.items))
                self.events.put(ev.StageJudged(now_s, effect.step, stage.verdict, stage.cause))
            case _:
                super()._execute_one(effect, now_s)

    def _drain_pods(self, now_s):
        step, self.filled_step = self.filled_step, None
        for node in step.nodes:
            result = LoadResult(
                format_result_source(node, "pods_held"), Verdict.PASS, {READY_METRIC: step.params["held_pods"]}
            )
            self.events.put(ev.LoadFinished(now_s, step.index, result))

    def _report_health(self, now_s):
        super()._report_health(now_s)
        if self.state.step.kind == "soak":
            # The report counts a soak's time only up to the guards' last answer.
            self.items += [
                build_event_item(ev.GuardAcknowledged(now_s, host, "beat", 0.01)) for host in self.plan.guarded
            ]
        if self.full_s is not None and now_s >= self.full_s:
            self.full_s = None
            self.events.put(ev.PodsFilled(now_s, self.filled_step.index))
        if self.faults.is_stop_due(self):
            self.events.put(ev.StopRequested(now_s, StopReason.OPERATOR, "planted"))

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
            self._finish_stage(step, now_s)
        super()._finish_load(now_s)

    def _record_burst(self, step):
        timings = [build_timing(1.0 + number / self.cluster.pod_starts_per_s) for number in range(step.params["pods"])]
        for fact in build_watched_step(step.index, timings, nodes=step.nodes).facts:
            self.record_fact(step.index, fact.topic, fact.data)

    def _finish_stage(self, step, now_s):
        self.record_fact(step.index, HOSTS_TOPIC, {"unloaded": []})
        for topic in (API_POLL_TOPIC, HOST_POLL_TOPIC):
            self.record_fact(step.index, topic, Poll(now_s))
        for part in list_part_steps(step):
            rate_per_s = part.params["requests_per_s"]
            requests = rate_per_s * part.hold_s
            metrics = {"requests_made_count": requests, "requests_asked_count": requests, OFFERED: rate_per_s}
            result = LoadResult(format_result_source(part.nodes[0], part.kind), Verdict.PASS, metrics)
            self.events.put(ev.LoadFinished(now_s, step.index, result))

    def _measure_load(self, load):
        step = load.step
        if step.kind not in ("cpu", "soak") or step.phase in self.plan.ramps:
            return super()._measure_load(load)
        wall_s = step.warm_up_s + step.hold_s
        cores = read_step_levels(step.params, step.parts).cores or 0.0
        return {"cpu_time_s": cores * wall_s, "wall_s": wall_s, "written_bytes": 2.0**40}


def simulate_suite(cluster, command, folder, faults=NO_FAULTS):
    """Return the report of the run, and that of its follow-up if one starts."""
    reports = []
    while True:
        source, resumed = fit_command(cluster, command, folder, reports[-1] if reports else None)
        plan = replace(source.plan, run=f"r{len(reports) + 1}")
        run = StagingRun(cluster, plan, faults)
        if resumed is not None:
            run.items.insert(1, (0.0, RecordKind.CONTINUED, resumed))
        journal = build_journal(run.run_to_end().items)
        argv = tuple(shlex.split(command))
        header = replace(journal.header, run=plan.run, cluster=plan.cluster, suite=plan.suite, argv=argv)
        reports.append(build_report(replace(journal, header=header)))
        if not is_follow_up_due(plan, source, reports[-1].exit_code, reports[-1].phases):
            return reports
