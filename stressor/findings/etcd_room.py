"""What the load leaves in etcd: database space that needs defragmentation, and keys not confirmed deleted."""

from collections.abc import Iterator, Mapping, Sequence

from stressor.common.results import Finding, Measurement
from stressor.controller.rate_limit import is_gateway_client
from stressor.core.evidence import PhaseEvidence, StepEvidence
from stressor.core.write_capacity import DbGrowth, DbSize, compute_db_growth
from stressor.model import Verdict

DB_BEFORE_TOPIC, DB_AFTER_TOPIC = "etcd_db_before", "etcd_db_after"
DB_RECLAIMED_TOPIC, KEYS_TOPIC = "etcd_db_given_back", "etcd_keys"
"""Fact topics: each member's database size before a step, after it and after defragmentation; remaining keys."""
MIN_RECLAIMABLE_BYTES = 2**20
"""Reclaiming less is not worth pausing a member."""
_RECLAIM_COMMANDS = ("compact", "defrag")
_MIB = 2**20


def count_leftover_keys(step: StepEvidence) -> int | None:
    """Return the number of the step's keys that remain in etcd, or None if unknown."""
    count = next((fact.data.get("left") for fact in step.facts if fact.topic == KEYS_TOPIC), None)
    return count if isinstance(count, int) else None


def measure_db_growth(phase: PhaseEvidence) -> Iterator[Measurement]:
    """Yield the database sizes of the member that grew most over the phase."""
    growth = _find_largest_growth(phase)
    if growth is None:
        return
    source = f"etcd on {growth.member}"
    defragmented = _get_defragmented_size(phase, growth.member)
    yield Measurement("etcd_db_before_bytes", float(growth.before_bytes), source)
    yield Measurement("etcd_db_after_bytes", float(growth.after_bytes), source)
    yield Measurement(
        "etcd_db_given_back_bytes", None if defragmented is None else growth.after_bytes - defragmented, source
    )


def report_etcd_leftovers(phase: PhaseEvidence) -> Iterator[Finding]:
    """Report leftover keys and database growth."""
    if any(_has_load_started(step) and count_leftover_keys(step) != 0 for step in phase.steps):
        run = _get_name_for_command(phase, "run")
        text = f"keys written by the load may remain in etcd under /stressor/{run}/"
        yield Finding(Verdict.UNKNOWN, text, f"stressor cleanup --run {run}", code="etcd-keys-left-behind")
    growth = _find_largest_growth(phase)
    if growth is not None and growth.reclaimable_bytes >= MIN_RECLAIMABLE_BYTES:
        yield _report_db_growth(phase, growth)


def _has_load_started(step: StepEvidence) -> bool:
    """Guards cannot see the built-in client's writes, so other evidence is used for it."""
    if not is_gateway_client(step.params):
        return bool(step.seen)
    return step.held is not None or any(fact.topic == DB_BEFORE_TOPIC for fact in step.facts)


def _report_db_growth(phase: PhaseEvidence, growth: DbGrowth) -> Finding:
    size_range = f"from {_format_mib(growth.before_bytes)} to {_format_mib(growth.after_bytes)} MiB"
    defragmented = _get_defragmented_size(phase, growth.member)
    if defragmented is not None:
        text = f"etcd's database grew {size_range}; after defragmentation it is {_format_mib(defragmented)} MiB"
        return Finding(Verdict.PASS, text, code="etcd-db-defragmented")
    reclaimable = f"about {_format_mib(growth.reclaimable_bytes)} MiB per member can be reclaimed"
    name = _get_name_for_command(phase, "cluster")
    commands = (f"stressor etcd {command} --cluster {name} --confirm {name}" for command in _RECLAIM_COMMANDS)
    text = f"etcd's database grew {size_range} and will not shrink automatically: {reclaimable}"
    return Finding(Verdict.PASS, text, ", then ".join(commands), code="etcd-db-grown")


def _format_mib(size_bytes: int) -> str:
    """Keep one decimal below 10 MiB, so that 0.4 is not shown as 0."""
    size = size_bytes / _MIB
    return f"{size:.1f}" if size < 10 else f"{size:.0f}"


def _find_largest_growth(phase: PhaseEvidence) -> DbGrowth | None:
    before = next((size for step in phase.steps if (size := _read_db_sizes(step, DB_BEFORE_TOPIC))), ())
    after = next((size for step in reversed(phase.steps) if (size := _read_db_sizes(step, DB_AFTER_TOPIC))), ())
    return max(compute_db_growth(before, after), default=None, key=lambda growth: growth.reclaimable_bytes)


def _get_defragmented_size(phase: PhaseEvidence, member: str) -> int | None:
    sizes = (size for step in phase.steps for size in _read_db_sizes(step, DB_RECLAIMED_TOPIC))
    return next((size.size_bytes for size in sizes if size.member == member), None)


def list_loaded_members(step: StepEvidence) -> frozenset[str]:
    """Return the members of the loaded etcd that answered before the load."""
    return frozenset(size.member for size in _read_db_sizes(step, DB_BEFORE_TOPIC))


def _read_db_sizes(step: StepEvidence, topic: str) -> tuple[DbSize, ...]:
    rows = next((fact.data.get("members") for fact in step.facts if fact.topic == topic), ())
    sizes = (_parse_db_size(row) for row in (rows if isinstance(rows, Sequence) else ()))
    return tuple(size for size in sizes if size is not None)


def _parse_db_size(row: object) -> DbSize | None:
    size = row.get("size_bytes") if isinstance(row, Mapping) else None
    if not isinstance(row, Mapping) or not isinstance(size, int):
        return None
    used = row.get("in_use_bytes")
    return DbSize(str(row.get("member")), size, used if isinstance(used, int) else None)


def _get_name_for_command(phase: PhaseEvidence, key: str) -> str:
    """Return the cluster or run name for a command, or an upper-case placeholder."""
    facts = (fact for step in phase.steps for fact in step.facts if fact.topic == DB_BEFORE_TOPIC)
    return str(next((fact.data.get(key) for fact in facts), key.upper()))
