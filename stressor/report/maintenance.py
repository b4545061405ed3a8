"""The plan or result of a command that reboots hosts, as text, JSON and exit code."""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from stressor.common.text import RULE, format_row, render_json_document, wrap_command
from stressor.common.verdict import exit_code_to_verdict
from stressor.core.crossover import CrossoverData, analyze_crossover
from stressor.core.periods import CrossoverPeriod, compute_best_p, count_blocks_needed, count_reboots
from stressor.errors import ExitCode
from stressor.report import crossover
from stressor.stats import inference

_RESULT_LABELS = {ExitCode.PASS: "PASS", ExitCode.INCONCLUSIVE: "UNKNOWN", ExitCode.REFUSED: "REFUSED"}


@dataclass(frozen=True, slots=True)
class MaintenanceResult:
    """The result of a maintenance. `lines` go into the text output and `facts` into the JSON.

    `leftovers` lists, by host, what is not in its original or intended state. `rebooted` are the hosts that came back,
    in order.
    """

    exit_code: ExitCode
    result: str
    next_command: str = ""
    lines: tuple[str, ...] = ()
    facts: Mapping[str, object] = field(default_factory=dict)
    leftovers: Mapping[str, Sequence[str]] = field(default_factory=dict)
    rebooted: tuple[str, ...] = ()

    def render_text(self) -> str:
        """The verdict and the next command come last."""
        lines = [*self.lines, RULE]
        lines += format_row("REBOOTED", ", ".join(dict.fromkeys(self.rebooted))) if self.rebooted else ()
        for host, notes in self.leftovers.items():
            lines += (line for message in notes for line in format_row("TO DO", f"{host}: {message}"))
        for message in self.result.splitlines():
            lines += format_row(_RESULT_LABELS.get(self.exit_code, "STOPPED"), message)
        lines += ("NEXT", *wrap_command(self.next_command)) if self.next_command else ()
        return "\n".join(lines) + "\n"

    def render_json(self) -> str:
        facts = {"result": self.result, "left": self.leftovers, "rebooted": self.rebooted, **self.facts}
        return render_json_document(exit_code_to_verdict(self.exit_code), self.exit_code, self.next_command, facts)


def format_switch_plan(psi_by_host: Mapping[str, bool | None], *, on: bool) -> Iterator[str]:
    """Yield the planned action for each host, given its current PSI state."""
    for host, psi in psi_by_host.items():
        action = "already in effect, no reboot needed" if psi is on else "drain, reboot, verify, uncordon"
        yield from format_row("HOST", f"{host}: set psi={on:d}; {action}")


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
            lines += (*crossover.render_crossover_text(data, analysis), "")
            facts[name] = json.loads(crossover.render_crossover_json(data, analysis))
        inconclusive += [name] * (crossover.get_crossover_exit_code(analysis) is not ExitCode.PASS)
    code = ExitCode.INCONCLUSIVE if inconclusive else ExitCode.PASS
    result = f"inconclusive for {', '.join(inconclusive)}" if inconclusive else "all outcomes were measured"
    return MaintenanceResult(code, result, lines=(*lines,), facts={"outcomes": facts})
