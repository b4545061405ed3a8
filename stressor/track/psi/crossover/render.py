"""Render the result of a crossover experiment as text and JSON."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from stressor.base.common.table import render_table
from stressor.base.common.text import format_compact, format_count, format_name_list, format_row, render_json_document
from stressor.base.common.verdict import exit_code_to_verdict
from stressor.base.errors import ExitCode
from stressor.base.stats import inference
from stressor.track.psi.crossover.analysis import (
    CrossoverData,
    CrossoverPeriod,
    CrossoverResult,
    EffectEstimate,
    ObservationUnit,
    analyze_crossover,
    compute_best_p,
    count_blocks_needed,
    count_hosts_needed,
    count_reboots,
)
from stressor.track.psi.reboot.render import MaintenanceResult

_MAX_NAMES = 5
_SMALLEST_P = 1e-6
"""Smaller p-values are dominated by rounding."""


def get_crossover_exit_code(result: CrossoverResult | None) -> ExitCode:
    """The code says whether the experiment could detect an effect, not whether it found one."""
    return ExitCode.PASS if result is not None and result.can_detect_effect else ExitCode.INCONCLUSIVE


def render_crossover_text(experiment: CrossoverData, result: CrossoverResult | None) -> Iterator[str]:
    """Yield what was compared, the three effects, and the conclusion."""
    yield from format_row("CROSSOVER", f"{experiment.treatment} minus {experiment.baseline}")
    yield from format_row("", _describe_sample(experiment, result))
    if result is not None:
        yield ""
        yield from render_table(("", "value", "95 % interval", "t", "p"), list(_build_effect_rows(result)))
        yield ""
        yield from format_row("PERIOD", "first period minus second period, regardless of the treatment")
        yield from format_row("CARRY", _describe_carry_over(result))
    for label, message in _describe_exclusions(experiment, result):
        yield from format_row(label, message)
    yield from format_row("RESULT", _describe_result(experiment, result))


def render_crossover_json(experiment: CrossoverData, result: CrossoverResult | None) -> str:
    """A null value is unknown, or cannot be estimated from this design."""
    code = get_crossover_exit_code(result)
    facts = {
        "treatment": experiment.treatment,
        "baseline": experiment.baseline,
        "values": experiment.values,
        **({"value_unit": experiment.unit} if experiment.unit else {}),
        "result": _describe_result(experiment, result),
        **({} if result is None else _serialize_result(result)),
        "incomplete": [{"host": host, "block": block} for host, block in experiment.incomplete],
        "not_counted": [{"host": host, "block": block} for host, block in _find_unused_pairs(experiment, result)],
        "ignored_columns": list(experiment.ignored),
        "needed": {"hosts_a_side": count_hosts_needed(), "blocks": inference.count_pairs_needed()},
    }
    return render_json_document(exit_code_to_verdict(code), code, "", facts)


def _serialize_result(result: CrossoverResult) -> dict[str, Any]:
    return {
        "unit": str(result.unit),
        "hosts": _count_distinct(pair.host for pair in result.pairs),
        "blocks": _count_distinct(pair.block for pair in result.pairs),
        "baseline_mean": result.baseline,
        "effects": {name: _serialize_effect(effect) for name, effect in _list_effects(result)},
        "df": result.df,
        "p": result.p,
        "beyond_chance": result.p <= inference.ALPHA if result.can_detect_effect and result.p is not None else None,
        "exact": result.exact_p is not None,
        "least_p": result.min_p,
    }


def _serialize_effect(effect: EffectEstimate | None) -> dict[str, float | None] | None:
    if effect is None:
        return None
    return {"value": effect.value, **{name: getattr(effect.test, name, None) for name in ("low", "high", "t", "p")}}


def _list_effects(result: CrossoverResult) -> Iterator[tuple[str, EffectEstimate | None]]:
    yield "treatment", result.treatment
    yield "period", result.period
    yield "carry_over", result.carry_over


def _build_effect_rows(result: CrossoverResult) -> Iterator[Sequence[str]]:
    for name, effect in _list_effects(result):
        if effect is None:
            continue
        test = effect.test
        statistics = ("unknown", "", "")
        if test is not None:
            interval = f"{format_compact(test.low)} to {format_compact(test.high)}"
            statistics = (interval, format_compact(test.t), _format_p(test.p))
        yield name.replace("_", "-"), format_compact(effect.value), *statistics


def _format_p(p: float) -> str:
    """Two significant digits are enough for a p-value."""
    if p < _SMALLEST_P:
        return f"<{_SMALLEST_P:g}"
    return "1.0" if p == 1 else f"{p:.2g}"


def _describe_sample(experiment: CrossoverData, result: CrossoverResult | None) -> str:
    pairs = experiment.pairs if result is None else result.pairs
    hosts, blocks = _count_distinct(pair.host for pair in pairs), _count_distinct(pair.block for pair in pairs)
    values = format_count(experiment.values, "value") + (f" in {experiment.unit}" if experiment.unit else "")
    return f"{format_count(hosts, 'host')}, {format_count(blocks, 'block')}, {values}"


def _describe_carry_over(result: CrossoverResult) -> str:
    if result.carry_over is None:
        return "cannot be estimated by block: discard measurements taken right after each swap"
    return (
        "the residual effect of one treatment in the second period, minus that of the other. It is compared "
        "between hosts, so only a large one is detected, and not detecting one proves nothing"
    )


def _describe_exclusions(experiment: CrossoverData, result: CrossoverResult | None) -> Iterator[tuple[str, str]]:
    if experiment.incomplete:
        yield "EXCLUDED", f"no value in one period: {_format_host_blocks(experiment.incomplete)}"
    unused = _find_unused_pairs(experiment, result)
    if unused:
        yield "EXCLUDED", f"no host with the opposite order, or not in every block: {_format_host_blocks(unused)}"
    if experiment.ignored:
        yield "IGNORED", f"columns {format_name_list(experiment.ignored, _MAX_NAMES)}"


def _find_unused_pairs(experiment: CrossoverData, result: CrossoverResult | None) -> list[tuple[str, str]]:
    """Return each (host, block) that is complete but was not used."""
    used = set() if result is None else set(result.pairs)
    return [(pair.host, pair.block) for pair in experiment.pairs if pair not in used]


def _describe_result(experiment: CrossoverData, result: CrossoverResult | None) -> str:
    if result is None:
        return (
            "unknown: no block has both a host that started with the treatment and one that started with the "
            "baseline, so the treatment cannot be separated from time"
        )
    if result.has_fixed_order:
        return (
            f"unknown: the same hosts had {experiment.treatment} first in every block, so a time effect on them "
            f"looks the same. Randomize each block's order, and use at least {inference.count_pairs_needed()} blocks"
        )
    if result.min_p > inference.ALPHA:
        return f"unknown: {_describe_small_design(result)}"
    if result.p is None:
        return "unknown: all hosts have exactly the same difference; measure with more digits"
    method = "exact" if result.exact_p is not None else "by the t-test"
    p = f"p = {_format_p(result.p)}, {method}"
    if result.p > inference.ALPHA:
        size = "; the interval shows how large it may be" if result.treatment.test else ""
        return f"no significant difference ({p}){size}"
    scope = "for hosts like these" if result.unit is ObservationUnit.HOST else "for these hosts"
    return f"{_describe_effect(experiment, result)} {scope}, statistically significant ({p})"


def _describe_effect(experiment: CrossoverData, result: CrossoverResult) -> str:
    value, baseline = result.treatment.value, result.baseline
    direction = "adds" if value > 0 else "subtracts"
    share = f" ({abs(value) / baseline:.1%} of {format_compact(baseline)})" if baseline > 0 else ""
    return f"{experiment.treatment} {direction} {format_compact(abs(value))}{share}"


def _describe_small_design(result: CrossoverResult) -> str:
    """Explain that the design is too small for significance, and what it needs."""
    limit = f"no p below {_format_p(result.min_p)} is possible, whatever is measured"
    size_a, size_b = result.groups
    if result.unit is ObservationUnit.BLOCK:
        design = f"with {_count_distinct(pair.block for pair in result.pairs)} blocks"
    elif size_a == size_b:
        design = f"with {'one host' if size_a == 1 else f'{size_a} hosts'} per group"
    else:
        design = f"with {size_a} and {size_b} hosts"
    needed = f"{count_hosts_needed()} hosts per group, or {inference.count_pairs_needed()} blocks"
    return f"{design} {limit}. Use at least {needed}"


def _format_host_blocks(cells: Sequence[tuple[str, str]]) -> str:
    return format_name_list((f"{host} in block {block}" for host, block in cells), _MAX_NAMES)


def _count_distinct(names: Iterable[str]) -> int:
    return len(set(names))


def format_crossover_plan(
    psi_by_host: Mapping[str, bool | None], periods: Sequence[CrossoverPeriod], seed: int
) -> Iterator[str]:
    """Yield each block's assignment, the number of reboots, and a warning if the design is too small."""
    for period in periods[::2]:
        first, later = (", ".join(sorted(group)) for group in (period.treated, psi_by_host.keys() - period.treated))
        yield from format_row(f"BLOCK {period.block}", f"psi=1 on {first}; then on {later}")
    count = count_reboots(periods, frozenset(host for host, psi in psi_by_host.items() if psi))
    yield from format_row("REBOOTS", f"{count}, one host at a time, including the restore (--seed {seed})")
    if (min_p := compute_best_p(len(psi_by_host), len(periods) // 2)) > inference.ALPHA:
        needed = f"{len(psi_by_host)} hosts need --blocks {count_blocks_needed(len(psi_by_host))}"
        yield from format_row("WARNING", f"no p below {round(min_p, 3)} is possible: {needed}")


def summarize_crossovers(experiments: Mapping[str, CrossoverData | str]) -> MaintenanceResult:
    """Analyse each outcome; a string is the reason why it has no data. Exit code 6 if any is inconclusive."""
    lines, facts, inconclusive = list[str](), dict[str, object](), list[str]()
    for name, data in experiments.items():
        lines += format_row("OUTCOME", name)
        analysis = None if isinstance(data, str) else analyze_crossover(data.pairs)
        if isinstance(data, str):
            lines += format_row("RESULT", f"unknown: {data}")
            facts[name] = {"verdict": "unknown", "result": data}
        else:
            lines += (*render_crossover_text(data, analysis), "")
            facts[name] = json.loads(render_crossover_json(data, analysis))
        inconclusive += [name] * (get_crossover_exit_code(analysis) is not ExitCode.PASS)
    code = ExitCode.INCONCLUSIVE if inconclusive else ExitCode.PASS
    result = f"inconclusive for {', '.join(inconclusive)}" if inconclusive else "all outcomes were measured"
    return MaintenanceResult(code, result, lines=(*lines,), facts={"outcomes": facts})
