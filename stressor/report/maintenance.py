"""The plan or result of a command that reboots hosts, as text, JSON and exit code."""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from stressor.core import signflip
from stressor.core.crossover import Experiment, judge
from stressor.core.periods import Period, best_p, blocks_needed, reboots
from stressor.core.verdict import of_exit_code
from stressor.errors import ExitCode
from stressor.report import crossover
from stressor.report.document import document
from stressor.report.lines import RULE, command, row

_WORDS = {ExitCode.PASS: "PASS", ExitCode.INCONCLUSIVE: "UNKNOWN", ExitCode.REFUSED: "REFUSED"}


@dataclass(frozen=True, slots=True)
class Ending:
    """The result of a maintenance. `lines` go into the text output and `facts` into the JSON.

    `leftovers` lists, by host, what is not in its original or intended state. `rebooted` are the hosts that came back,
    in order.
    """

    exit_code: ExitCode
    result: str
    next_command: str = ""
    lines: tuple[str, ...] = ()
    facts: Mapping[str, object] = field(default_factory=dict)
    left: Mapping[str, Sequence[str]] = field(default_factory=dict)
    rebooted: tuple[str, ...] = ()

    def text(self) -> str:
        """The verdict and the next command come last."""
        lines = [*self.lines, RULE]
        lines += row("REBOOTED", ", ".join(dict.fromkeys(self.rebooted))) if self.rebooted else ()
        for host, own in self.left.items():
            lines += (line for told in own for line in row("TO DO", f"{host}: {told}"))
        for told in self.result.splitlines():
            lines += row(_WORDS.get(self.exit_code, "STOPPED"), told)
        lines += ("NEXT", *command(self.next_command)) if self.next_command else ()
        return "\n".join(lines) + "\n"

    def as_json(self) -> str:
        facts = {"result": self.result, "left": self.left, "rebooted": self.rebooted, **self.facts}
        return document(of_exit_code(self.exit_code), self.exit_code, self.next_command, facts)


def turns(has: Mapping[str, bool | None], *, on: bool) -> Iterator[str]:
    """Yield the planned action for each host, given its current PSI state."""
    for host, psi in has.items():
        told = "already in effect, no reboot needed" if psi is on else "drain, reboot, verify, uncordon"
        yield from row("HOST", f"{host}: set psi={on:d}; {told}")


def lot(has: Mapping[str, bool | None], periods: Sequence[Period], seed: int) -> Iterator[str]:
    """Yield each block's assignment, the number of reboots, and a warning if the design is too small."""
    for one in periods[::2]:
        first, later = (", ".join(sorted(some)) for some in (one.treated, has.keys() - one.treated))
        yield from row(f"BLOCK {one.block}", f"psi=1 on {first}; then on {later}")
    count = reboots(periods, frozenset(host for host, psi in has.items() if psi))
    yield from row("REBOOTS", f"{count}, one host at a time, including the restore (--seed {seed})")
    if (least := best_p(len(has), len(periods) // 2)) > signflip.ALPHA:
        needed = f"{len(has)} hosts need --blocks {blocks_needed(len(has))}"
        yield from row("WARNING", f"no p below {round(least, 3)} is possible: {needed}")


def crossed(experiments: Mapping[str, Experiment | str]) -> Ending:
    """Analyse each outcome; a string is the reason why it has no data. Exit code 6 if any is inconclusive."""
    lines, facts, unable = list[str](), dict[str, object](), list[str]()
    for name, one in experiments.items():
        lines += row("OUTCOME", name)
        found = None if isinstance(one, str) else judge(one.pairs)
        if isinstance(one, str):
            lines += row("RESULT", f"unknown: {one}")
            facts[name] = {"verdict": "unknown", "result": one}
        else:
            lines += (*crossover.text(one, found), "")
            facts[name] = json.loads(crossover.as_json(one, found))
        unable += [name] * (crossover.exit_code(found) is not ExitCode.PASS)
    code = ExitCode.INCONCLUSIVE if unable else ExitCode.PASS
    result = f"inconclusive for {', '.join(unable)}" if unable else "all outcomes were measured"
    return Ending(code, result, lines=(*lines,), facts={"outcomes": facts})
