"""`--tolerate-silence`: its range, the load that it allows, and what it changes in a plan."""

import math
from collections.abc import Iterator

from stressor.base.common.soak_results import describe_tolerated_silence
from stressor.base.common.text import escape_unprintable, format_row
from stressor.base.common.units import format_duration_literal, parse_duration
from stressor.base.errors import ConfigError, Refused
from stressor.base.model.plans import Plan, Suite
from stressor.engine.controller.parts import expand_parts
from stressor.measure.registry import get_workload

SILENCE_MIN_S, SILENCE_MAX_S = 3.0, 20.0
SILENCE_RANGE = f"between {SILENCE_MIN_S:g}s and {SILENCE_MAX_S:g}s"


def parse_tolerated_silence(text: str | None) -> float | None:
    """Return the option's value in seconds, or None if it was not given. Raises ConfigError."""
    if text is None:
        return None
    try:
        seconds = round(parse_duration(text), 6)
    except ValueError as error:
        raise ConfigError((escape_unprintable(f"--tolerate-silence: {error}"),)) from error
    if not SILENCE_MIN_S <= seconds <= SILENCE_MAX_S:
        problem = f"--tolerate-silence {text} is not {SILENCE_RANGE}: give a time in that range, like 15s"
        raise ConfigError((escape_unprintable(problem),))
    return seconds


def format_tolerated_silence(seconds: float | None) -> str | None:
    return None if seconds is None else format_duration_literal(seconds)


def refuse_unsafe_silence(suite: Suite, plan: Plan) -> None:
    """Raise Refused if silence is tolerated with load that must not go unwatched."""
    if suite.tolerate_silence_s is None:
        return
    # Disk and etcd load can cause the silence themselves, and other phases raise their load towards a limit.
    reasons: dict[str, str] = {}
    for phase in suite.phases:
        workload = get_workload(phase.kind)
        if not workload.is_soak:
            reasons[phase.name] = "is not a soak"
        elif workload.touches_storage:
            reasons[phase.name] = "has disk load"
    for step in expand_parts(plan.steps):
        # Churn writes too, but little, and nothing of it is granted during a gap.
        if get_workload(step.kind).has_etcd_writes(step.params) and get_workload(step.kind).pacing is None:
            reasons.setdefault(step.phase, "writes to etcd with `requests_per_s`")
    if not reasons:
        return
    lines = ["REFUSED: --tolerate-silence is only for soaks without disk or etcd load. Nothing was started."]
    for name, reason in reasons.items():
        lines.append(f"phase {name} {reason}")
    allowed = [phase.name for phase in suite.phases if phase.name not in reasons]
    alternative = f"pass --phases {','.join(allowed)}" if allowed else "run a soak without such load"
    lines.append(f"-> leave out --tolerate-silence, or {alternative}")
    raise Refused("\n  ".join(lines), code="silence-not-allowed")


def compute_keepalive_count(plan: Plan) -> int | None:
    """Return how many SSH keep-alives, one a second, a guard or standby connection may miss. None is the default."""
    # A closed channel stops the run, so ssh must wait as long as the guard does.
    return None if plan.tolerate_silence_s is None else math.ceil(plan.beat_timeout_s)


def render_tolerated_silence(plan: Plan) -> Iterator[str]:
    if plan.tolerate_silence_s is not None:
        yield from format_row("CAUTION", describe_tolerated_silence(plan.tolerate_silence_s, plan.beat_timeout_s))
