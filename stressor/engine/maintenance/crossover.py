"""Run a crossover on hosts. In each period: switch, wait for the washout, then measure all hosts at once."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from stressor.core.periods import Period
from stressor.core.reboots import Boot
from stressor.engine.maintenance.course import Halted
from stressor.engine.maintenance.rolling import Rolling
from stressor.engine.maintenance.site import LOOK_S, each, failure, output
from stressor.model import Host
from stressor.probes.outcomes import CPU, CPU_ARGV, Benchmark, cpu_busy_ratio
from stressor.remote.base import CommandOutcome

RunAll = Callable[[Sequence[Host], Sequence[Sequence[str]]], Sequence[Mapping[Host, CommandOutcome]]]
"""See `GuardedBenchmarks.run`."""


@dataclass(frozen=True, slots=True)
class Design:
    """The plan of each period: wait `washout_s` after the last reboot, measure CPU usage for `hold_s`, then run each
    benchmark `repeats` times."""

    periods: tuple[Period, ...]
    benchmarks: tuple[Benchmark, ...]
    washout_s: float
    hold_s: float
    repeats: int

    @property
    def outcomes(self) -> tuple[str, ...]:
        """The names of all measured outcomes."""
        return (CPU, *(one.name for one in self.benchmarks))


@dataclass(frozen=True, slots=True)
class Value:
    """One measurement. If `value` is None, `problem` is the reason."""

    outcome: str
    host: str
    value: float | None
    problem: str = ""


@dataclass(frozen=True, slots=True)
class Crossing:
    """Runs a design. `initial_boots` is each host's original state; `save_period` stores a period's values."""

    design: Design
    found: Mapping[Host, Boot]
    rolling: Rolling
    run_all: RunAll
    keep: Callable[[Period, Sequence[Value]], None]

    def run(self) -> None:
        """Run all periods, then restore each host. Raises MaintenanceHalted, after which no host is rebooted."""
        # Try the benchmarks first, so that a missing perf is found before any reboot.
        wrong = [f"{v.host}: {v.outcome}: {v.problem}" for v in self._benchmarks(1) if v.problem]
        if wrong:
            raise Halted("; ".join(wrong))
        try:
            for period in self.design.periods:
                self.keep(period, self._period(period))
            for host, boot in self.found.items():
                self.rolling.switch(host, on=boot.psi is True)
        except Halted:
            self._name_ways_back()
            raise

    def _name_ways_back(self) -> None:
        for host, boot in self.found.items():
            if host.name in self.rolling.left:
                verb = "enable" if boot.psi else "disable"
                way = f"stressor psi {verb} --for {self.rolling.loader} --host {host.name}"
                self.rolling.left[host.name].append(f"to restore it: {way} --dry-run")

    def _period(self, period: Period) -> list[Value]:
        course, design = self.rolling.course, self.design
        course.note("", f"block {period.block} of {len(design.periods) // 2}, period {period.number}")
        # Reboot every host, always in the same order, even if its setting stays. A freshly rebooted host has few pods,
        # which must not correlate with the treatment.
        boots = {h: self.rolling.reboot(h, on=h.name in period.treated) for h in self.found}
        course.note("", f"washout {design.washout_s:g} s, then measure CPU usage for {design.hold_s:g} s")
        course.wait(design.washout_s)
        values = [*self._cpu(), *self._benchmarks(design.repeats)]
        for host, now in each(self.rolling.site.boot, [*boots]).items():
            if isinstance(now, str) or now.boot_id != boots[host].boot_id:
                raise Halted(f"{host.name} rebooted or became unreachable during the measurement")
        for one in (one for one in values if one.problem):
            course.note(one.host, f"no {one.outcome}: {one.problem}")
        return values

    def _cpu(self) -> Iterator[Value]:
        def read(host: Host) -> CommandOutcome:
            return self.rolling.site.run(host, CPU_ARGV, LOOK_S)

        before = each(read, [*self.found])
        self.rolling.course.wait(self.design.hold_s)
        for host, after in each(read, [*self.found]).items():
            ratio = cpu_busy_ratio(output(before[host]), output(after))
            yield _value(CPU, host, ratio, failure(before[host]) or failure(after))

    def _benchmarks(self, repeats: int) -> Iterator[Value]:
        turns = self.design.benchmarks * repeats
        rounds = self.run_all([*self.found], [one.argv for one in turns]) if turns else ()
        for one, ended in zip(turns, rounds, strict=True):
            for host in self.found:
                yield _value(one.name, host, one.parse(output(ended[host])), failure(ended[host]))


def _value(outcome: str, host: Host, value: float | None, why: str) -> Value:
    problem = (why or "the command printed no number") if value is None else ""
    return Value(outcome, host.name, value, problem)
