"""Follow the controller's stage through a journal, for `status`, the live screen and the exporter.

The simulator compares this tracker with the controller after every event (tests/support/simulations.py).
"""

from dataclasses import dataclass, field

from stressor.base.model.outcomes import PROVEN
from stressor.base.model.plans import Plan, Step
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.parts import list_result_sources
from stressor.engine.controller.rate_limit import is_gateway_client
from stressor.engine.controller.state import PROOF_ROUNDING_S, STOPPED_STAGES, Stage
from stressor.engine.journal.notes import RunVerdict
from stressor.engine.journal.records import JournalRecord
from stressor.measure.report.replay.proofs import ProofTracker

CREATED = "created"
"""The stage's name until the run asks for its guards."""
_API_KIND = "api"
"""Not taken from the workload registry, which would double the time that `status` takes to start."""


@dataclass(slots=True)
class StageTracker:
    """The stage after the records applied so far, and the proofs since the last start or stop of load."""

    stage: Stage = Stage.ARMING
    since_s: float = 0.0
    proofs: ProofTracker = field(default_factory=ProofTracker)
    _has_begun: bool = False
    _guarded: frozenset[str] = frozenset()
    _armed: set[str] = field(default_factory=set)
    _step: Step | None = None
    _is_fill_pending: bool = False
    _nodes_with_load: set[str] = field(default_factory=set)
    _finished_sources: set[str] = field(default_factory=set)
    _proofs_requested_s: float | None = None
    _proven: set[str] = field(default_factory=set)
    _has_abort_advanced: bool = False

    @property
    def name(self) -> str:
        return self.stage.value if self._has_begun else CREATED

    def apply_record(self, record: JournalRecord) -> None:
        if (stage := self._find_next_stage(record.value, record.t)) is None:
            return
        # A run that has stopped its load never returns to it (I3).
        if self.stage not in STOPPED_STAGES or stage in STOPPED_STAGES:
            self.stage, self.since_s, self._has_begun = stage, record.t, True

    def _find_next_stage(self, value: object, at_s: float) -> Stage | None:
        """Take note of a record's value, and return the stage that it starts, if any."""
        step = self._step
        match value:
            case Plan(guarded=hosts):
                self._guarded = frozenset(hosts)
            case fx.ArmGuards(hosts):
                self._guarded = self._guarded or frozenset(hosts)
                return Stage.ARMING
            case ev.GuardArmed(host=host):
                self._armed.add(host)
                return Stage.BASELINE if self.stage is Stage.ARMING and self._armed >= self._guarded else None
            case fx.SkipPhase() if self.stage is Stage.BASELINE:
                return Stage.COOLING  # A phase that fails its idle check ends without load.
            case fx.StartLoad():
                self._step, self._is_fill_pending = value.step, value.step.has_fill
                self._nodes_with_load, self._finished_sources, self._proven = set(), set(), set()
                self.proofs, self._proofs_requested_s = ProofTracker(), None
                return Stage.STARTING
            case fx.AddLoad():
                self._is_fill_pending = False
                return Stage.STARTING
            # These two may be late records of an earlier step.
            case ev.LoadCreated() if step and value.step == step.index and self.stage is Stage.STARTING:
                return self._find_stage_after_creation(step)
            case ev.LoadFinished() if step and value.step == step.index:
                self._finished_sources.add(value.result.node)
                has_load = self.stage in (Stage.APPEARING, Stage.LOADING)
                return Stage.PROVING if has_load and self._has_all_results(step) else None
            case ev.LoadSeen() if step and value.processes and self.stage is Stage.APPEARING:
                self._nodes_with_load.add(value.host)
                return Stage.LOADING if self._nodes_with_load.issuperset(step.nodes) else None
            # Without hosts, the step's pods are deleted in turn, and its load goes on meanwhile.
            case fx.EndStep() if value.hosts and self.stage is not Stage.ENDING:
                return Stage.ENDING
            case _:
                return self._find_stage_after_load(value, at_s)
        return None

    def _find_stage_after_load(self, value: object, at_s: float) -> Stage | None:
        match value:
            case fx.ProveClean(hosts, is_interim):
                self.proofs.record_request(hosts, at_s)
                # While a pod may still start, a clean host proves nothing (I5).
                if self._guarded.issubset(hosts) and not is_interim and self._proofs_requested_s is None:
                    self._proofs_requested_s = at_s
                return None if self.stage is Stage.PROVING else Stage.PROVING
            case ev.HostProven():
                return self._add_proof(value, at_s)
            case fx.KillOverSsh():
                self._has_abort_advanced = True
                self.proofs.record_fallback_kill(value)
            case fx.StopLoad():
                self.proofs, self._has_abort_advanced = ProofTracker(), False
                self.proofs.record_request(sorted(self._guarded), at_s)
                return Stage.ABORTING
            # An abort suspends the Jobs at once if they may still start pods. Its proofs are yet to come.
            case fx.CleanUp() if self.stage is not Stage.ABORTING or self._has_abort_advanced:
                return Stage.CLEANING
            case fx.Finish() | RunVerdict():
                return Stage.ENDED
            case _:
                pass
        return None

    def _find_stage_after_creation(self, step: Step) -> Stage:
        if self._is_fill_pending:
            return Stage.FILLING
        if self._has_all_results(step):
            return Stage.PROVING
        # Requests start no process on a host, so there is no load to wait for.
        return Stage.LOADING if step.kind == _API_KIND or is_gateway_client(step.params) else Stage.APPEARING

    def _has_all_results(self, step: Step) -> bool:
        return self._finished_sources.issuperset(list_result_sources(step))

    def _add_proof(self, event: ev.HostProven, at_s: float) -> Stage | None:
        self._has_abort_advanced = True
        proof, took_s = self.proofs.record_proof(event, at_s), event.proof.took_s
        if self.stage is not Stage.PROVING or self._proofs_requested_s is None:
            return None
        if proof.state not in PROVEN:
            self._proven.discard(proof.host)
        elif took_s is not None and at_s - took_s >= self._proofs_requested_s - PROOF_ROUNDING_S:
            self._proven.add(proof.host)
        return Stage.COOLING if self._proven >= self._guarded else None
