"""Pressure stall information (PSI) signals: the share of time in which a host's tasks waited for a resource.

Ratios come from the growth of `total` (microseconds) over the host's boot clock. The kernel updates avg10 only every 2
s, but `total` on every read.
"""

from dataclasses import dataclass

from stressor.base.model.signals import Sample, SignalSpec, SignalSubject

PSI_SIGNALS = (
    SignalSpec("psi_cpu_some_ratio", SignalSubject.HOST, 1.0, "share of time in which a task waited for a CPU"),
    SignalSpec("psi_io_some_ratio", SignalSubject.HOST, 1.0, "share of time in which a task waited for I/O"),
    SignalSpec("psi_io_full_ratio", SignalSubject.HOST, 1.0, "share of time in which all tasks waited for I/O"),
    SignalSpec("psi_memory_some_ratio", SignalSubject.HOST, 1.0, "share of time in which a task waited for memory"),
    SignalSpec("psi_memory_full_ratio", SignalSubject.HOST, 1.0, "share of time in which all tasks waited for memory"),
)


@dataclass(frozen=True, slots=True)
class PsiTotals:
    """Stall time since boot in microseconds, read at `boot_s` of the host's CLOCK_BOOTTIME.

    None: the file could not be read. Kernels built with PSI off by default show the files and fail
    the read, so only a read proves that they work.
    """

    boot_s: float
    cpu_some_us: int | None = None
    io_some_us: int | None = None
    io_full_us: int | None = None
    memory_some_us: int | None = None
    memory_full_us: int | None = None


def compute_psi_samples(before: PsiTotals, after: PsiTotals, *, source: str, at_s: float) -> tuple[Sample, ...]:
    """Return the five ratios for the window between two readings of one host."""
    pairs = zip(_list_totals(before), _list_totals(after), strict=True)
    window_s = after.boot_s - before.boot_s
    return tuple(
        _build_ratio_sample(spec.name, old, new, window_s, source, at_s)
        for spec, (old, new) in zip(PSI_SIGNALS, pairs, strict=True)
    )


def _list_totals(totals: PsiTotals) -> tuple[int | None, ...]:
    return (totals.cpu_some_us, totals.io_some_us, totals.io_full_us, totals.memory_some_us, totals.memory_full_us)


def _build_ratio_sample(
    signal: str, old: int | None, new: int | None, window_s: float, source: str, at_s: float
) -> Sample:
    if old is None or new is None:
        return Sample(at_s, signal, source, None, None, "the host's PSI cannot be read")
    if window_s <= 0 or new < old:
        return Sample(at_s, signal, source, None, None, "the host was rebooted: window discarded")
    # The two clocks are read in sequence, so a full stall can measure slightly above 1.
    return Sample(at_s, signal, source, min((new - old) / 1e6 / window_s, 1.0))
