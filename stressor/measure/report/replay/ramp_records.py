"""Read ramps and their decisions from journal records. Damaged or unknown values are left out."""

from stressor.base.common.search_results import SearchTrial, TrialPurpose
from stressor.base.decoding import decode_record
from stressor.base.model.plans import Ramp, RampLevel, RampStop, RampStopReason, SearchRules
from stressor.engine.controller.effects import RecordDecision
from stressor.measure.report.model import RecordData
from stressor.measure.report.replay.records import get_int, get_mapping, get_mappings, get_number, get_text


def parse_ramps(plan: RecordData) -> dict[str, Ramp]:
    """Return the plan's ramps by phase."""
    by_phase = get_mapping(plan, "ramps")
    ramps = {phase: _parse_ramp(get_mapping(by_phase, phase)) for phase in by_phase}
    return {phase: ramp for phase, ramp in ramps.items() if ramp.levels}


def _parse_ramp(data: RecordData) -> Ramp:
    levels = tuple(
        _parse_level(level, value)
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
        rules=_parse_rules(get_mapping(data, "rules")),
    )


def _parse_level(data: RecordData, value: float) -> RampLevel:
    params = {name: p for name, p in get_mapping(data, "params").items() if isinstance(p, str | int | float)}
    warm_up_s, usual_fill_s = get_number(data, "warm_up_s"), get_number(data, "usual_fill_s")
    wind_down_s = get_number(data, "wind_down_s") or 0.0
    return RampLevel(value, params, warm_up_s=warm_up_s, wind_down_s=wind_down_s, usual_fill_s=usual_fill_s)


def _parse_rules(data: RecordData) -> SearchRules | None:
    """Reports need only what shows the search's path. The trials carry the effect of the other rules."""
    if not data:
        return None
    is_rate = data.get("is_rate") is True
    growth, first_level = get_number(data, "growth") or 0.0, get_int(data, "first_level") or 0
    budget, is_self_paced = get_number(data, "load_budget"), data.get("is_self_paced") is True
    return SearchRules(growth, first_level, load_budget=budget, is_rate=is_rate, is_self_paced=is_self_paced)


def parse_decision(data: RecordData) -> RecordDecision:
    purpose = get_text(data, "next_purpose")
    return RecordDecision(
        phase=get_text(data, "phase"),
        text=get_text(data, "text"),
        dropped_steps=get_int(data, "dropped_steps") or 0,
        stop=parse_ramp_stop(data),
        trial=parse_trial(data),
        good=get_number(data, "good"),
        bad=get_number(data, "bad"),
        next_purpose=TrialPurpose(purpose) if purpose in tuple(TrialPurpose) else None,
        next_level=get_int(data, "next_level"),
    )


def parse_trial(decision: RecordData) -> SearchTrial | None:
    """Return the trial of an `effect.RecordDecision`, if it has a readable one."""
    data = get_mapping(decision, "trial")
    try:
        return decode_record(SearchTrial, data) if data else None
    except ValueError:
        return None


def parse_ramp_stop(decision: RecordData) -> RampStop | None:
    """Return the end of a ramp from an `effect.RecordDecision`, if it ended there."""
    stop = get_mapping(decision, "stop")
    reason = get_text(stop, "reason")
    if reason not in tuple(RampStopReason):
        return None
    confirmed_level, limit_step = get_int(stop, "confirmed_level"), get_int(stop, "limit_step")
    skips_idle_check = stop.get("skips_idle_check") is True
    return RampStop(RampStopReason(reason), get_text(stop, "detail"), confirmed_level, limit_step, skips_idle_check)
