"""A run's structured log: one entry per event, effect and stage change, with run, phase and node.

It is written from the event loop, so it never blocks. Field names are released JSON keys of `--log-file`.
"""

from dataclasses import dataclass

from stressor.base.common.log import Logger
from stressor.base.common.units import format_number
from stressor.base.model.outcomes import PROVEN
from stressor.base.model.signals import Breach
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import RunState, Stage

_BEFORE_LOAD = frozenset({Stage.ARMING, Stage.BASELINE})


@dataclass(slots=True)
class EventLogger:
    log: Logger
    stage: Stage = Stage.ARMING

    def observe_event(self, state: RunState, event: ev.Event, effects: tuple[fx.Effect, ...]) -> None:
        log = self.log if state.stage in _BEFORE_LOAD else self.log.bind(phase=state.step.phase)
        _log_event(log, event)
        if state.stage is not self.stage:
            log.info("stage changed", previous=self.stage, stage=state.stage)
            self.stage = state.stage
        for effect in effects:
            _log_effect(log, effect)


def _log_event(log: Logger, event: ev.Event) -> None:
    """Ticks and acknowledgements go only to the journal. Samples are logged at DEBUG."""
    match event:
        case ev.SampleTaken():
            sample = event.sample
            log.debug("sample", node=sample.source, signal=sample.signal, value=sample.value)
        case ev.GuardArmed() | ev.GuardRefused() | ev.GuardLost() | ev.GuardTripped():
            _log_guard_event(log.bind(node=event.host), event)
        case ev.LoadCreated() | ev.LoadSeen() | ev.LoadFinished() | ev.StartDropped():
            _log_load_event(log, event)
        case ev.PodsPending():
            for pod in event.pods:
                log.debug("pod pending", node=pod.node, reason=pod.reason, blocked=pod.blocked)
        case ev.HostProven():
            _log_proof(log, event)
        case ev.StopRequested():
            log.warning("stop requested", reason=event.reason, detail=event.detail)
        case ev.CleanupDone():
            write = log.info if event.ok else log.warning
            write("api cleaned" if event.ok else "api not cleaned", detail=event.detail)
        case ev.StageJudged():
            log.info("stage judged", step=event.step, verdict=event.verdict, cause=event.cause)
        case ev.Tick() | ev.GuardAcknowledged() | ev.PodsChecked() | ev.ProbeMeasured() | ev.MemoryChecked():
            pass
        case ev.LoadMissed() | ev.PodsListed() | ev.PodsFilled():
            pass  # The step's end is logged with its reason.


_GuardEvent = ev.GuardArmed | ev.GuardRefused | ev.GuardLost | ev.GuardTripped
_LoadEvent = ev.LoadCreated | ev.LoadSeen | ev.LoadFinished | ev.StartDropped


def _log_guard_event(log: Logger, event: _GuardEvent) -> None:
    match event:
        case ev.GuardArmed():
            log.info("guard armed", facts=event.facts)
        case ev.GuardRefused():
            log.error("guard refused", reason=event.reason)
        case ev.GuardLost():
            log.error("guard lost", reason=event.reason)
        case ev.GuardTripped():
            log.error("guard tripped", reason=event.reason)


def _log_load_event(log: Logger, event: _LoadEvent) -> None:
    match event:
        case ev.LoadCreated():
            log.info("jobs created", step=event.step)
        case ev.LoadSeen():
            log.debug("load seen", node=event.host, processes=event.processes)
        case ev.LoadFinished():
            result = event.result
            log.info("load finished", node=result.node, step=event.step, verdict=result.verdict)
        case ev.StartDropped():
            log.error("start dropped", step=event.step, created=event.created, reason=event.reason)


def _log_proof(log: Logger, event: ev.HostProven) -> None:
    proof = event.proof
    proven = proof.state in PROVEN
    write = log.info if proven else log.error
    write(
        "host proven" if proven else "host not proven",
        node=proof.host,
        state=proof.state,
        stopped=proof.stopped,
        took_s=proof.took_s,
        cold=event.over_new_connection,
        detail=proof.detail,
    )


def _log_effect(log: Logger, effect: fx.Effect) -> None:
    """Log the effects that change what is running. Heartbeats and scans are omitted."""
    match effect:
        case fx.StartLoad() | fx.AddLoad():
            step = effect.step
            log.info("load requested", step=step.index, kind=step.kind, nodes=step.nodes)
        case fx.SkipPhase():
            log.warning("phase skipped", skipped=effect.phase, why=effect.reason)
        case fx.RecordDecision():
            log.info("next step chosen", decision=effect.text)
        case fx.RecordSilence():
            log.warning("silence tolerated", node=effect.host, from_s=effect.from_s, to_s=effect.to_s)
        case fx.WarnOperator():
            log.warning("gate warning", **_get_breach_fields(effect.breach))
        case fx.EndStep() if effect.reason:
            log.warning("ending step early", step=effect.step, reason=effect.reason)
        case fx.StopLoad():
            cause = {} if effect.breach is None else _get_breach_fields(effect.breach)
            log.error("stopping load", reason=effect.reason, detail=effect.detail, **cause)
        case fx.KillOverSsh():
            log.warning("kill over new SSH connection", node=effect.host)
        case fx.Finish():
            log.info("run ended", exit_code=effect.exit_code, summary=effect.summary)
        case _:
            pass


def _get_breach_fields(breach: Breach) -> dict[str, object]:
    gate = breach.gate
    limit = f"{gate.comparison} {format_number(gate.limit)}"
    return {"node": breach.source, "signal": gate.signal, "value": breach.value, "limit": limit}
