"""Render the output of `stressor psi`: status, cost estimates, and the snippets that switch or relabel PSI."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from stressor import wire
from stressor.core.psi_cost import FULL_BYTES, METRICS, Cost, Estimate, Reported
from stressor.core.psi_status import ENABLE, Says, Status
from stressor.errors import ExitCode
from stressor.formatting import format_number
from stressor.report.document import document
from stressor.report.lines import RULE, ascii_only, folded, item, row

_WORDS = {Says.YES: "ok", Says.NO: "NO", Says.UNKNOWN: "unknown"}
RELABEL = "stressor psi relabel --for prometheus"
SHOWN = 3
"""Limit on the errors listed, and on the nodes named per error. A cluster may have thousands."""


@dataclass(frozen=True, slots=True)
class Counts:
    """The source of a series count: queried `nodes`, user-given `pods` and `containers` (cgroups per pod), or the
    cgroups `stored` in Prometheus."""

    metrics: int = METRICS
    nodes: tuple[Reported, ...] = ()
    pods: int = 0
    containers: int = 0
    stored: int = 0

    @property
    def cgroups(self) -> int:
        return sum(node.cgroups for node in self.nodes) + self.pods * self.containers + self.stored

    @property
    def series(self) -> int:
        """Six per cgroup, unless some are dropped."""
        return self.cgroups * self.metrics


def estimate_text(counts: Counts, cost: Cost) -> str:
    """Render the series count, the three estimates and what they do not explain."""
    lines = [*_series(counts)]
    for one in cost.estimates():
        lines += row(one.name, f"{span(one)} = {one.formula}")
        lines += row("", f"({one.source})")
    lines += [*_why(cost), *row("NEXT", RELABEL)]
    return "\n".join(lines) + "\n"


def estimate_json(counts: Counts, cost: Cost) -> str:
    """Sizes are in bytes. An unknown bound is null."""
    facts = {
        "series": cost.series,
        "cgroups": counts.cgroups,
        "metrics": counts.metrics,
        "churned_series": cost.churned,
        "unexplained_series": cost.unexplained_series,
        "estimates": [wire.to_dict(one) for one in cost.estimates()],
        "nodes": [wire.to_dict(node) for node in counts.nodes],
    }
    return document("pass", ExitCode.PASS, RELABEL, facts)


_VERDICTS = {
    Says.YES: ("pass", ExitCode.PASS),
    Says.NO: ("fail", ExitCode.FAILED),
    Says.UNKNOWN: ("unknown", ExitCode.INCONCLUSIVE),
}


def overall(nodes: Sequence[Status]) -> Says:
    """NO beats UNKNOWN, which beats YES. No nodes give UNKNOWN."""
    found = {node.says for node in nodes} or {Says.UNKNOWN}
    return next(says for says in (Says.NO, Says.UNKNOWN, Says.YES) if says in found)


def status_code(nodes: Sequence[Status]) -> ExitCode:
    return _VERDICTS[overall(nodes)][1]


def status_text(nodes: Sequence[Status]) -> str:
    """List each node's checks, then how many nodes expose PSI and the next command."""
    lines = [line for node in nodes for line in _node(node)]
    good = sum(node.says is Says.YES for node in nodes)
    verdict, _ = _VERDICTS[overall(nodes)]
    told = f"{good} of {len(nodes)} nodes collect and expose container PSI"
    return "\n".join((*lines, RULE, *row(verdict.upper(), told), *row("NEXT", _next(nodes)))) + "\n"


def status_json(nodes: Sequence[Status]) -> str:
    verdict, code = _VERDICTS[overall(nodes)]
    return document(verdict, code, _next(nodes), {"nodes": [wire.to_dict(node) for node in nodes]})


def _next(nodes: Sequence[Status]) -> str:
    """If something is wrong that `enable` cannot fix, suggest `status` again, for after the repair."""
    if overall(nodes) is Says.YES:
        return "stressor psi estimate"
    enables = any(ENABLE in fact.fix for node in nodes for fact in node.facts)
    return f"{ENABLE} --help" if enables else "stressor psi status"


def _node(node: Status) -> Iterator[str]:
    yield ascii_only(node.node)
    for fact in node.facts:
        yield from folded(f"  {_WORDS[fact.says]:<8} {fact.name:<8} {fact.text}", 20)
        if fact.fix:
            yield from item(f"-> {fact.fix}", 20)


def span(one: Estimate) -> str:
    """Format both bounds, or the known one. An upper bound alone is an observed value, and so approximate."""
    least, most = one.least_bytes, one.most_bytes
    if least is None or most is None:
        return f"about {size(most)}" if least is None else f"at least {size(least)}"
    return size(most) if least == most else f"{size(least)} to {size(most)}"


def size(size_bytes: int | None) -> str:
    """Format with three digits in decimal kB, MB or GB; `?` if unknown."""
    if size_bytes is None:
        return "?"
    for unit, name in ((1e9, "GB"), (1e6, "MB")):
        if size_bytes >= 0.9995 * unit:
            return f"{format_number(size_bytes / unit, 3)} {name}"
    return f"{format_number(size_bytes / 1e3, 3)} kB"


def _series(counts: Counts) -> Iterator[str]:
    if not counts.nodes and not counts.stored:
        formula = f"{counts.pods:,} pods x {counts.containers} cgroups x {counts.metrics} metrics"
        yield from row("series", f"{counts.series:,} = {formula}")
        return
    formula = f"{counts.cgroups:,} cgroups x {counts.metrics} metrics"
    yield from row("series", f"{counts.series:,} = {formula}")
    if counts.stored:
        yield from row("", "counted by Prometheus")
        return
    asked = [node for node in counts.nodes if node.counted]
    yield from row("", f"counted by the kubelets of {len(asked)} of {len(counts.nodes)} nodes")
    yield from _reckoned([node for node in counts.nodes if not node.counted])
    dropped = sum(node.around for node in counts.nodes) * counts.metrics
    yield from row("", f"{dropped:,} of them are not for containers and can be dropped by relabeling")


def _reckoned(nodes: Sequence[Reported]) -> Iterator[str]:
    """List the nodes whose kubelets could not be queried, grouped by error."""
    by_problem: dict[str, list[Reported]] = {}
    for node in nodes:
        by_problem.setdefault(node.problem, []).append(node)
    for problem, some in list(by_problem.items())[:SHOWN]:
        names = ", ".join(node.node for node in some[:SHOWN])
        more = f" and {len(some) - SHOWN:,} more" if len(some) > SHOWN else ""
        cgroups = sum(node.cgroups for node in some)
        yield from row("", f"{names}{more}: {cgroups:,} cgroups, estimated from pods: {problem}")
    rest = sum(map(len, list(by_problem.values())[SHOWN:]))
    if rest:
        yield from row("", f"{rest:,} more nodes were estimated; -o json lists them")


def _why(cost: Cost) -> Iterator[str]:
    """Explain why the observed value is a bound and not an estimate."""
    if not cost.series:
        return
    seen, own = size(cost.observed_bytes), size(cost.own_bytes)
    times = cost.observed_bytes / cost.own_bytes
    told = f"{cost.series:,} series cannot explain {seen}: they use at most {own}"
    yield from row("WHY", f"{told}, {times:.0f} times less.")
    yield from row(
        "",
        "If a boot argument enables PSI, every node reboots. Its pods are recreated with all their other series, "
        "and the old series stay in memory until the head block is truncated, every 2 h.",
    )
    more = cost.unexplained_series
    if more and cost.churned is None:
        told = f"{more:,} such series would explain {seen}. Give your count with --churned N."
    elif more:
        told = f"With {cost.churned:,} of them, {size(more * FULL_BYTES)} are still unexplained."
    else:
        told = f"{cost.churned:,} of them explain it."
    yield from row("", told)
