import math
from dataclasses import dataclass

CPU = "cpu_busy_ratio"
CPU_ARGV = ("head", "-n", "1", "/proc/stat")
_TICKS, _IDLE, _IOWAIT = 7, 3, 4
"""The columns user to softirq of proc(5). Guest time is part of user; steal time is excluded."""


@dataclass(frozen=True, slots=True)
class Benchmark:
    """A command whose last output line is a number. Multiplied by `factor`, it has the unit in `name`."""

    name: str
    argv: tuple[str, ...]
    factor: float = 1.0

    def parse(self, text: str) -> float | None:
        """Returns None unless the result is a finite number."""
        try:
            value = float(text.strip().rpartition("\n")[2]) * self.factor
        except ValueError:
            return None
        return value if math.isfinite(value) else None


def sched_pipe(loops: int) -> Benchmark:
    """Measure the microseconds per round trip between two processes.

    perf prints the total in seconds, to the millisecond (perf-bench(1)).
    """
    argv = ("perf", "bench", "-f", "simple", "sched", "pipe", "-l", str(loops))
    return Benchmark("sched_pipe_us", argv, 1e6 / loops)


def cpu_busy_ratio(before: str, after: str) -> float | None:
    """Return the CPU utilization between two outputs of CPU_ARGV; None if one is invalid or no time passed."""
    first, last = _ticks(before), _ticks(after)
    if first is None or last is None:
        return None
    spent = [later - earlier for earlier, later in zip(first, last, strict=True)]
    whole, idle = sum(spent), spent[_IDLE] + spent[_IOWAIT]
    return 1 - idle / whole if whole > 0 and 0 <= idle <= whole else None


def _ticks(text: str) -> list[int] | None:
    words = text.split()
    ticks = [int(word) for word in words[1 : _TICKS + 1] if word.isdecimal() and len(word) <= 20]
    return ticks if words[:1] == ["cpu"] and len(ticks) == _TICKS else None
