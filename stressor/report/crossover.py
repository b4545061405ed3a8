"""Render the result of a crossover experiment as text and JSON."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from stressor.core import signflip
from stressor.core.crossover import Crossover, Estimate, Experiment, Unit, hosts_needed
from stressor.core.verdict import of_exit_code
from stressor.errors import ExitCode
from stressor.report.document import document
from stressor.report.lines import number, row
from stressor.report.table import table

_NAMED = 5
_SMALLEST_P = 1e-6
"""Smaller p-values are dominated by rounding."""


def exit_code(found: Crossover | None) -> ExitCode:
    """The code says whether the experiment could detect an effect, not whether it found one."""
    return ExitCode.PASS if found is not None and found.able else ExitCode.INCONCLUSIVE


def text(experiment: Experiment, found: Crossover | None) -> Iterator[str]:
    """Yield what was compared, the three effects, and the conclusion."""
    yield from row("CROSSOVER", f"{experiment.treatment} minus {experiment.baseline}")
    yield from row("", _measured(experiment, found))
    if found is not None:
        yield ""
        yield from table(("", "value", "95 % interval", "t", "p"), list(_rows(found)))
        yield ""
        yield from row("PERIOD", "first period minus second period, regardless of the treatment")
        yield from row("CARRY", _carry_over(found))
    for label, told in _left_out(experiment, found):
        yield from row(label, told)
    yield from row("RESULT", _result(experiment, found))


def as_json(experiment: Experiment, found: Crossover | None) -> str:
    """A null value is unknown, or cannot be estimated from this design."""
    code = exit_code(found)
    facts = {
        "treatment": experiment.treatment,
        "baseline": experiment.baseline,
        "values": experiment.values,
        "result": _result(experiment, found),
        **({} if found is None else _numbers(found)),
        "incomplete": [{"host": host, "block": block} for host, block in experiment.incomplete],
        "not_counted": [{"host": host, "block": block} for host, block in _unused(experiment, found)],
        "ignored_columns": list(experiment.ignored),
        "needed": {"hosts_a_side": hosts_needed(), "blocks": signflip.count_pairs_needed()},
    }
    return document(of_exit_code(code), code, "", facts)


def _numbers(found: Crossover) -> dict[str, Any]:
    return {
        "unit": str(found.unit),
        "hosts": _count(pair.host for pair in found.pairs),
        "blocks": _count(pair.block for pair in found.pairs),
        "baseline_mean": found.baseline,
        "effects": {name: _effect(one) for name, one in _effects(found)},
        "df": found.df,
        "p": found.p,
        "beyond_chance": found.p <= signflip.ALPHA if found.able and found.p is not None else None,
        "exact": found.exact_p is not None,
        "least_p": found.least_p,
    }


def _effect(one: Estimate | None) -> dict[str, float | None] | None:
    if one is None:
        return None
    test = one.test
    if test is None:
        return {"value": one.value, "low": None, "high": None, "t": None, "p": None}
    return {"value": one.value, "low": test.low, "high": test.high, "t": test.t, "p": test.p}


def _effects(found: Crossover) -> Iterator[tuple[str, Estimate | None]]:
    yield "treatment", found.treatment
    yield "period", found.period
    yield "carry_over", found.carry_over


def _rows(found: Crossover) -> Iterator[Sequence[str]]:
    for name, one in _effects(found):
        if one is None:
            continue
        test = one.test
        sure = ("unknown", "", "")
        if test is not None:
            sure = (f"{number(test.low)} to {number(test.high)}", number(test.t), _p_text(test.p))
        yield name.replace("_", "-"), number(one.value), *sure


def _p_text(p: float) -> str:
    """Two significant digits are enough for a p-value."""
    if p < _SMALLEST_P:
        return f"<{_SMALLEST_P:g}"
    return "1.0" if p == 1 else f"{p:.2g}"


def _measured(experiment: Experiment, found: Crossover | None) -> str:
    pairs = experiment.pairs if found is None else found.pairs
    hosts, blocks = _count(pair.host for pair in pairs), _count(pair.block for pair in pairs)
    return f"{_of(hosts, 'host')}, {_of(blocks, 'block')}, {_of(experiment.values, 'value')}"


def _carry_over(found: Crossover) -> str:
    if found.carry_over is None:
        return "cannot be estimated by block: discard measurements taken right after each swap"
    return (
        "the residual effect of one treatment in the second period, minus that of the other. It is compared "
        "between hosts, so only a large one is detected, and not detecting one proves nothing"
    )


def _left_out(experiment: Experiment, found: Crossover | None) -> Iterator[tuple[str, str]]:
    if experiment.incomplete:
        yield "EXCLUDED", f"no value in one period: {_cells(experiment.incomplete)}"
    unused = _unused(experiment, found)
    if unused:
        yield "EXCLUDED", f"no host with the opposite order, or not in every block: {_cells(unused)}"
    if experiment.ignored:
        yield "IGNORED", f"columns {_some(experiment.ignored)}"


def _unused(experiment: Experiment, found: Crossover | None) -> list[tuple[str, str]]:
    """Return each (host, block) that is complete but was not used."""
    used = set() if found is None else set(found.pairs)
    return [(pair.host, pair.block) for pair in experiment.pairs if pair not in used]


def _result(experiment: Experiment, found: Crossover | None) -> str:
    if found is None:
        return (
            "unknown: no block has both a host that started with the treatment and one that started with the "
            "baseline, so the treatment cannot be separated from time"
        )
    if found.in_one_order:
        return (
            f"unknown: the same hosts had {experiment.treatment} first in every block, so a time effect on them "
            f"looks the same. Randomize the order in each block, and use at least {signflip.count_pairs_needed()} blocks"
        )
    if found.least_p > signflip.ALPHA:
        return f"unknown: {_too_few(found)}"
    if found.p is None:
        return "unknown: all hosts have exactly the same difference; measure with more digits"
    how = "exact" if found.exact_p is not None else "by the t-test"
    p = f"p = {_p_text(found.p)}, {how}"
    if found.p > signflip.ALPHA:
        size = "; the interval shows how large it may be" if found.treatment.test else ""
        return f"no significant difference ({p}){size}"
    scope = "for hosts like these" if found.unit is Unit.HOST else "for these hosts"
    return f"{_change(experiment, found)} {scope}, statistically significant ({p})"


def _change(experiment: Experiment, found: Crossover) -> str:
    value, baseline = found.treatment.value, found.baseline
    verb = "adds" if value > 0 else "subtracts"
    share = f" ({abs(value) / baseline:.1%} of {number(baseline)})" if baseline > 0 else ""
    return f"{experiment.treatment} {verb} {number(abs(value))}{share}"


def _too_few(found: Crossover) -> str:
    """Explain that the design is too small for significance, and what it needs."""
    least = f"no p below {_p_text(found.least_p)} is possible, whatever is measured"
    one, other = found.groups
    if found.unit is Unit.BLOCK:
        few = f"with {_count(pair.block for pair in found.pairs)} blocks"
    elif one == other:
        few = f"with {'one host' if one == 1 else f'{one} hosts'} per group"
    else:
        few = f"with {one} and {other} hosts"
    needed = f"{hosts_needed()} hosts per group, or {signflip.count_pairs_needed()} blocks"
    return f"{few} {least}. Use at least {needed}"


def _cells(cells: Sequence[tuple[str, str]]) -> str:
    return _some([f"{host} in block {block}" for host, block in cells])


def _some(names: Sequence[str]) -> str:
    more = f" and {len(names) - _NAMED} more" if len(names) > _NAMED else ""
    return f"{', '.join(names[:_NAMED])}{more}"


def _of(count: int, what: str) -> str:
    return f"{count} {what}{'' if count == 1 else 's'}"


def _count(names: Iterable[str]) -> int:
    return len(set(names))
