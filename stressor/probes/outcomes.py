import math
from dataclasses import dataclass

CPU_OUTCOME = "cpu_busy_ratio"
CPU_ARGV = ("head", "-n", "1", "/proc/stat")
_TICK_COLUMNS, _IDLE, _IOWAIT = 7, 3, 4
"""The columns user to softirq of proc(5). Guest time is part of user; steal time is excluded."""


@dataclass(frozen=True, slots=True)
class Benchmark:
    """A command whose last output line is a number. Multiplied by `factor`, it has the unit in `name`."""

    name: str
    argv: tuple[str, ...]
    factor: float = 1.0

    def parse_output(self, text: str) -> float | None:
        """Returns None unless the result is a finite number."""
        try:
            value = float(text.strip().rpartition("\n")[2]) * self.factor
        except ValueError:
            return None
        return value if math.isfinite(value) else None


def build_sched_pipe_benchmark(loops: int) -> Benchmark:
    """Measure the microseconds per round trip between two processes.

    perf prints the total in seconds, to the millisecond (perf-bench(1)).
    """
    argv = ("perf", "bench", "-f", "simple", "sched", "pipe", "-l", str(loops))
    return Benchmark("sched_pipe_us", argv, 1e6 / loops)


def compute_cpu_busy_ratio(before: str, after: str) -> float | None:
    """Return the CPU utilization between two outputs of CPU_ARGV; None if one is invalid or no time passed."""
    first, last = _parse_cpu_ticks(before), _parse_cpu_ticks(after)
    if first is None or last is None:
        return None
    spent = [later - earlier for earlier, later in zip(first, last, strict=True)]
    total, idle = sum(spent), spent[_IDLE] + spent[_IOWAIT]
    return 1 - idle / total if total > 0 and 0 <= idle <= total else None


def _parse_cpu_ticks(text: str) -> list[int] | None:
    columns = text.split()
    ticks = [int(column) for column in columns[1 : _TICK_COLUMNS + 1] if column.isdecimal() and len(column) <= 20]
    return ticks if columns[:1] == ["cpu"] and len(ticks) == _TICK_COLUMNS else None
