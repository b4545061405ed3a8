"""Turn the values of journal records into the facts of a report."""

from stressor.base import wire
from stressor.base.common.lenient_json import get_int, get_mappings
from stressor.base.common.results import PhaseResult
from stressor.base.decoding import LenientDecoder, try_decode_record
from stressor.base.model.outcomes import Survivor
from stressor.base.model.plans import AcceptedFailure, Plan
from stressor.engine.controller.events import HostProven
from stressor.engine.journal.values import STAND_INS, get_known
from stressor.engine.signals.etcd import DB_SIZE_SIGNAL
from stressor.measure.report.model import (
    GateFact,
    PlanFact,
    ProofFact,
    RecordData,
    RecoveryFact,
)

decode_fields = LenientDecoder(STAND_INS).decode_fields


def summarize_proof(event: HostProven, at_s: float) -> ProofFact:
    proof, survivors = event.proof, tuple(map(_describe_survivor, event.proof.survivors))
    return ProofFact(proof.host, proof.state, at_s, proof.stopped, survivors, proof.detail, event.over_new_connection)


def _describe_survivor(survivor: Survivor) -> str:
    age = "age unknown" if get_known(survivor.age_s) is None else f"{survivor.age_s:.0f} s old"
    return f"{survivor.comm} pid {survivor.pid} state {survivor.state} in {survivor.wchan or '?'}, {age}"


def summarize_plan(plan: Plan) -> PlanFact:
    """List each gate once, in step order."""
    gates: dict[GateFact, None] = {}
    for gate in dict.fromkeys(gate for step in plan.steps for gate in step.gates):
        gates[GateFact(gate.signal, str(gate.comparison), get_known(gate.limit), str(gate.action))] = None
    # Each note gets a failure, so that a missing or damaged field hides no override (I12).
    failures = {failure.note: failure for failure in plan.accepted_failures}
    return PlanFact(
        guarded=plan.guarded,
        steps=len(plan.steps),
        deadline_s=plan.deadline_s or None,
        namespace=plan.namespace,
        storage_notes=plan.storage_notes,
        probe_note=plan.probe_note,
        accepted=plan.accepted,
        gates=tuple(gates),
        workers_only=plan.workers_only,
        omitted_gates=plan.omitted_gates,
        spare_steps=sum(step.is_spare for step in plan.steps),
        unmeasured=plan.unmeasured,
        excluded_nodes=plan.excluded_nodes,
        storage_overrides=plan.storage_overrides or (),
        accepted_failures=tuple(failures.get(note, AcceptedFailure("", "", note)) for note in plan.accepted),
    )


def get_etcd_members(plan: Plan) -> tuple[str, ...]:
    """Return the cluster's watched etcd members. The database size is the one etcd signal without bystanders."""
    return plan.sources.get(DB_SIZE_SIGNAL, ())


def add_recovery_end(begun: RecoveryFact, data: RecordData) -> RecoveryFact:
    """Add the outcome. The initial next command stays unless the record has another."""
    return decode_fields(RecoveryFact, {**wire.to_dict(begun), **data})


def parse_stored_results(data: RecordData) -> tuple[dict[str, PhaseResult], bool]:
    """Return the intact results of a `note.Results` record by phase, and whether these are all of them.

    This is strict, because a damaged result is better computed again than shown in part.
    """
    results = {}
    for entry in get_mappings(data, "phases"):
        result = try_decode_record(PhaseResult, entry)
        if result is not None and wire.to_shallow_dict(result).keys() <= entry.keys():
            results[result.phase] = result
    return results, bool(results) and len(results) == get_int(data, "count")
