"""Follow the controller's stage through a journal, for `status`, the live screen and the exporter.

The simulator compares this tracker with the controller after every event (tests/support/simulations.py).
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

from stressor.base.model.outcomes import PROVEN
from stressor.base.model.plans import Step
from stressor.engine.controller.parts import list_result_sources
from stressor.engine.controller.rate_limit import is_gateway_client
from stressor.engine.controller.state import PROOF_ROUNDING_S, STOPPED_STAGES, Stage
from stressor.engine.journal.records import JournalRecord, RecordKind
from stressor.measure.report.replay import records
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
        if handler := _HANDLERS.get(record.kind):
            handler(self, record)

    def _enter(self, stage: Stage, record: JournalRecord) -> None:
        """A run that has stopped its load never returns to it (I3)."""
        if self.stage not in STOPPED_STAGES or stage in STOPPED_STAGES:
            self.stage, self.since_s, self._has_begun = stage, record.t, True

    def on_plan(self, record: JournalRecord) -> None:
        self._guarded = frozenset(records.get_texts(record.data, "guarded"))

    def on_arm(self, record: JournalRecord) -> None:
        self._guarded = self._guarded or frozenset(records.get_texts(record.data, "hosts"))
        self._enter(Stage.ARMING, record)

    def on_armed(self, record: JournalRecord) -> None:
        self._armed.add(records.get_text(record.data, "host"))
        if self.stage is Stage.ARMING and self._armed >= self._guarded:
            self._enter(Stage.BASELINE, record)

    def on_skip(self, record: JournalRecord) -> None:
        """A phase that fails its idle check ends without load."""
        if self.stage is Stage.BASELINE:
            self._enter(Stage.COOLING, record)

    def on_start(self, record: JournalRecord) -> None:
        data = records.get_mapping(record.data, "step")
        parts = tuple(records.parse_step_part(part) for part in records.get_mappings(data, "parts"))
        self._step = replace(records.parse_step(data), parts=parts)
        self._nodes_with_load, self._finished_sources, self._proven = set(), set(), set()
        self.proofs, self._proofs_requested_s = ProofTracker(), None
        self._is_fill_pending = self._step.has_fill
        self._enter(Stage.STARTING, record)

    def on_load_added(self, record: JournalRecord) -> None:
        self._is_fill_pending = False
        self._enter(Stage.STARTING, record)

    def on_created(self, record: JournalRecord) -> None:
        step = self._find_current_step(record)
        if step is None or self.stage is not Stage.STARTING:
            return
        if self._is_fill_pending:
            self._enter(Stage.FILLING, record)
            return
        # Requests start no process on a host, so there is no load to wait for.
        sends_requests = step.kind == _API_KIND or is_gateway_client(step.params)
        self._enter(Stage.LOADING if sends_requests else Stage.APPEARING, record)
        self._check_results(step, record)

    def on_seen(self, record: JournalRecord) -> None:
        if self._step is None or self.stage is not Stage.APPEARING or not records.get_int(record.data, "processes"):
            return
        self._nodes_with_load.add(records.get_text(record.data, "host"))
        if self._nodes_with_load.issuperset(self._step.nodes):
            self._enter(Stage.LOADING, record)

    def on_finished(self, record: JournalRecord) -> None:
        if (step := self._find_current_step(record)) is not None:
            self._finished_sources.add(records.get_text(records.get_mapping(record.data, "result"), "node"))
            self._check_results(step, record)

    def _find_current_step(self, record: JournalRecord) -> Step | None:
        """Return the current step, unless the record is a late one of an earlier step."""
        is_current = self._step is not None and records.get_int(record.data, "step") == self._step.index
        return self._step if is_current else None

    def _check_results(self, step: Step, record: JournalRecord) -> None:
        has_load = self.stage in (Stage.APPEARING, Stage.LOADING)
        if has_load and self._finished_sources.issuperset(list_result_sources(step)):
            self._enter(Stage.PROVING, record)

    def on_step_ended(self, record: JournalRecord) -> None:
        # Without hosts, the step's pods are deleted in turn, and its load goes on meanwhile.
        if records.get_texts(record.data, "hosts") and self.stage is not Stage.ENDING:
            self._enter(Stage.ENDING, record)

    def on_prove(self, record: JournalRecord) -> None:
        hosts = records.get_texts(record.data, "hosts")
        self.proofs.record_request(hosts, record.t)
        # While a pod may still start, a clean host proves nothing (I5).
        is_final = self._guarded.issubset(hosts) and record.data.get("is_interim") is not True
        if is_final and self._proofs_requested_s is None:
            self._proofs_requested_s = record.t
        if self.stage is not Stage.PROVING:
            self._enter(Stage.PROVING, record)

    def on_proven(self, record: JournalRecord) -> None:
        self._has_abort_advanced = True
        proof = self.proofs.record_proof(record)
        if self.stage is not Stage.PROVING or self._proofs_requested_s is None:
            return
        took_s = records.get_number(records.get_mapping(record.data, "proof"), "took_s")
        if proof.state not in PROVEN:
            self._proven.discard(proof.host)
        elif took_s is not None and record.t - took_s >= self._proofs_requested_s - PROOF_ROUNDING_S:
            self._proven.add(proof.host)
        if self._proven >= self._guarded:
            self._enter(Stage.COOLING, record)

    def on_fallback_kill(self, record: JournalRecord) -> None:
        self._has_abort_advanced = True
        self.proofs.record_fallback_kill(record)

    def on_stop(self, record: JournalRecord) -> None:
        self.proofs, self._has_abort_advanced = ProofTracker(), False
        self.proofs.record_request(sorted(self._guarded), record.t)
        self._enter(Stage.ABORTING, record)

    def on_cleaning(self, record: JournalRecord) -> None:
        """An abort suspends the Jobs at once if they may still start pods. Its proofs are yet to come."""
        if self.stage is not Stage.ABORTING or self._has_abort_advanced:
            self._enter(Stage.CLEANING, record)

    def on_end(self, record: JournalRecord) -> None:
        self._enter(Stage.ENDED, record)


_HANDLERS: Mapping[str, Callable[[StageTracker, JournalRecord], None]] = {
    RecordKind.PLAN: StageTracker.on_plan,
    RecordKind.ARM_GUARDS: StageTracker.on_arm,
    RecordKind.GUARD_ARMED: StageTracker.on_armed,
    RecordKind.SKIP_PHASE: StageTracker.on_skip,
    RecordKind.START_LOAD: StageTracker.on_start,
    RecordKind.ADD_LOAD: StageTracker.on_load_added,
    RecordKind.LOAD_CREATED: StageTracker.on_created,
    RecordKind.LOAD_SEEN: StageTracker.on_seen,
    RecordKind.LOAD_FINISHED: StageTracker.on_finished,
    RecordKind.END_STEP: StageTracker.on_step_ended,
    RecordKind.PROVE_CLEAN: StageTracker.on_prove,
    RecordKind.HOST_PROVEN: StageTracker.on_proven,
    RecordKind.KILL_OVER_SSH: StageTracker.on_fallback_kill,
    RecordKind.STOP_LOAD: StageTracker.on_stop,
    RecordKind.CLEAN_UP: StageTracker.on_cleaning,
    RecordKind.FINISH: StageTracker.on_end,
    RecordKind.VERDICT: StageTracker.on_end,
}
