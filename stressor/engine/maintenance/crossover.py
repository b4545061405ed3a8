"""Run a crossover on hosts. In each period: switch, wait for the washout, then measure all hosts at once."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from stressor.core.periods import CrossoverPeriod
from stressor.core.reboots import BootState
from stressor.engine.maintenance.course import MaintenanceHalted
from stressor.engine.maintenance.rolling import RollingReboot
from stressor.engine.maintenance.site import PROBE_TIMEOUT_S, describe_failure, get_stdout, map_hosts
from stressor.model import Host
from stressor.probes.outcomes import CPU_ARGV, CPU_OUTCOME, Benchmark, compute_cpu_busy_ratio
from stressor.ssh.base import CommandOutcome

RunAll = Callable[[Sequence[Host], Sequence[Sequence[str]]], Sequence[Mapping[Host, CommandOutcome]]]
"""See `GuardedBenchmarks.run`."""


@dataclass(frozen=True, slots=True)
class CrossoverDesign:
    """The plan of each period: wait `washout_s` after the last reboot, measure CPU usage for `hold_s`, then run each
    benchmark `repeats` times."""

    periods: tuple[CrossoverPeriod, ...]
    benchmarks: tuple[Benchmark, ...]
    washout_s: float
    hold_s: float
    repeats: int

    @property
    def outcomes(self) -> tuple[str, ...]:
        """The names of all measured outcomes."""
        return (CPU_OUTCOME, *(benchmark.name for benchmark in self.benchmarks))


@dataclass(frozen=True, slots=True)
class OutcomeValue:
    """One measurement. If `value` is None, `problem` is the reason."""

    outcome: str
    host: str
    value: float | None
    problem: str = ""


@dataclass(frozen=True, slots=True)
class CrossoverRunner:
    """Runs a design. `initial_boots` is each host's original state; `save_period` stores a period's values."""

    design: CrossoverDesign
    initial_boots: Mapping[Host, BootState]
    rolling: RollingReboot
    run_all: RunAll
    save_period: Callable[[CrossoverPeriod, Sequence[OutcomeValue]], None]

    def run(self) -> None:
        """Run all periods, then restore each host. Raises MaintenanceHalted, after which no host is rebooted."""
        # Try the benchmarks first, so that a missing perf is found before any reboot.
        errors = [f"{v.host}: {v.outcome}: {v.problem}" for v in self._run_benchmarks(1) if v.problem]
        if errors:
            raise MaintenanceHalted("; ".join(errors))
        try:
            for period in self.design.periods:
                self.save_period(period, self._run_period(period))
            for host, boot in self.initial_boots.items():
                self.rolling.switch_psi(host, on=boot.psi is True)
        except MaintenanceHalted:
            self._add_restore_hints()
            raise

    def _add_restore_hints(self) -> None:
        for host, boot in self.initial_boots.items():
            if host.name in self.rolling.leftovers:
                subcommand = "enable" if boot.psi else "disable"
                command = f"stressor psi {subcommand} --for {self.rolling.loader} --host {host.name}"
                self.rolling.leftovers[host.name].append(f"to restore it: {command} --dry-run")

    def _run_period(self, period: CrossoverPeriod) -> list[OutcomeValue]:
        session, design = self.rolling.session, self.design
        session.record_note("", f"block {period.block} of {len(design.periods) // 2}, period {period.number}")
        # Reboot every host, always in the same order, even if its setting stays. A freshly rebooted host has few pods,
        # which must not correlate with the treatment.
        boots = {h: self.rolling.reboot(h, on=h.name in period.treated) for h in self.initial_boots}
        session.record_note("", f"washout {design.washout_s:g} s, then measure CPU usage for {design.hold_s:g} s")
        session.wait(design.washout_s)
        values = [*self._measure_cpu(), *self._run_benchmarks(design.repeats)]
        for host, now in map_hosts(self.rolling.host_ops.read_boot_state, [*boots]).items():
            if isinstance(now, str) or now.boot_id != boots[host].boot_id:
                raise MaintenanceHalted(f"{host.name} rebooted or became unreachable during the measurement")
        for measurement in (measurement for measurement in values if measurement.problem):
            session.record_note(measurement.host, f"no {measurement.outcome}: {measurement.problem}")
        return values

    def _measure_cpu(self) -> Iterator[OutcomeValue]:
        def read_cpu_ticks(host: Host) -> CommandOutcome:
            return self.rolling.host_ops.run(host, CPU_ARGV, PROBE_TIMEOUT_S)

        before = map_hosts(read_cpu_ticks, [*self.initial_boots])
        self.rolling.session.wait(self.design.hold_s)
        for host, after in map_hosts(read_cpu_ticks, [*self.initial_boots]).items():
            ratio = compute_cpu_busy_ratio(get_stdout(before[host]), get_stdout(after))
            yield _build_value(CPU_OUTCOME, host, ratio, describe_failure(before[host]) or describe_failure(after))

    def _run_benchmarks(self, repeats: int) -> Iterator[OutcomeValue]:
        sequence = self.design.benchmarks * repeats
        rounds = self.run_all([*self.initial_boots], [benchmark.argv for benchmark in sequence]) if sequence else ()
        for benchmark, outcomes in zip(sequence, rounds, strict=True):
            for host in self.initial_boots:
                yield _build_value(
                    benchmark.name,
                    host,
                    benchmark.parse_output(get_stdout(outcomes[host])),
                    describe_failure(outcomes[host]),
                )


def _build_value(outcome: str, host: Host, value: float | None, reason: str) -> OutcomeValue:
    problem = (reason or "the command printed no number") if value is None else ""
    return OutcomeValue(outcome, host.name, value, problem)
