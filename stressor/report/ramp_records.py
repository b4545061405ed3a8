"""Read ramps and their decisions from journal records. Damaged or unknown values are left out."""

from stressor.model import Ramp, RampLevel, RampStop, RampStopReason
from stressor.report.model import RecordData
from stressor.report.records import get_int, get_mapping, get_mappings, get_number, get_text


def parse_ramps(plan: RecordData) -> dict[str, Ramp]:
    """Return the plan's ramps by phase."""
    by_phase = get_mapping(plan, "ramps")
    ramps = {phase: _parse_ramp(get_mapping(by_phase, phase)) for phase in by_phase}
    return {phase: ramp for phase, ramp in ramps.items() if ramp.levels}


def _parse_ramp(data: RecordData) -> Ramp:
    levels = tuple(
        RampLevel(
            value, {name: p for name, p in get_mapping(level, "params").items() if isinstance(p, str | int | float)}
        )
        for level in get_mappings(data, "levels")
        if (value := get_number(level, "value")) is not None
    )
    limits = get_mapping(data, "limits")
    return Ramp(
        unit=get_text(data, "unit"),
        levels=levels,
        stride=get_int(data, "stride") or 1,
        max_steps=get_int(data, "max_steps") or 1,
        available=get_number(data, "available"),
        limits={name: limit for name in limits if (limit := get_number(limits, name)) is not None},
    )


def parse_ramp_stop(decision: RecordData) -> RampStop | None:
    """Return the end of a ramp from an `effect.RecordDecision`, if it ended there."""
    stop = get_mapping(decision, "stop")
    reason = get_text(stop, "reason")
    return RampStop(RampStopReason(reason), get_text(stop, "detail")) if reason in tuple(RampStopReason) else None
