"""Measure the rows of the speed table. The trials of a case and its baseline alternate, so both see the same noise."""

import contextlib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import assert_never

from bench.abort.cost import measure_scan_cpu_ms, measure_steady_cpu_ms
from bench.abort.crowd import crowd_host
from bench.abort.hosts import BenchCluster, run_hosts
from bench.abort.judge import ARMED, COLD_ABORT, LIVE_ABORT, PLAIN_SSH
from bench.abort.processes import clean_up
from bench.abort.roster import CLIENTS
from bench.abort.speed_targets import Comparison, SpeedRow
from bench.abort.trial import TrialResult, run_trial
from stressor.safety.guard.script import GuardShell

SHELLS = (GuardShell.BASH, GuardShell.BUSYBOX)
ARMED_KILL, WARM_SSH = ARMED[0], "ssh, ControlMaster"
FEW_PROCESSES, STEADY_PROCESSES, MANY_PROCESSES, MANY_MOUNTS = 500, 2000, 5000, 2000
TRIALS_BY_HOST_COUNT = {3: 7, 64: 3, 200: 3}

Trial = Callable[[], float]
"""Returns milliseconds. Raises RuntimeError or OSError if it fails."""


@dataclass(frozen=True, slots=True)
class SpeedBench:
    """Measures rows. `scale` multiplies every size, and `repeats` overrides the number of trials."""

    folder: Path
    scale: float
    repeats: int | None
    steady_s: float
    print_progress: Callable[[str], None]

    def measure_row(self, row: SpeedRow) -> list[Comparison]:
        match row:
            case SpeedRow.SCAN:
                return self._compare_scans()
            case SpeedRow.CROWDED_COLD:
                return [self._compare_with_empty_host(partial(_time_until_verified, COLD_ABORT), trials=3)]
            case SpeedRow.CROWDED_ARMED:
                return [self._compare_with_empty_host(partial(_time_until_gone, ARMED_KILL), trials=5)]
            case SpeedRow.ARMED:
                return [self._compare_clients(ARMED_KILL, WARM_SSH, count) for count in (64, 200)]
            case SpeedRow.COLD:
                return [self._compare_clients(COLD_ABORT, PLAIN_SSH, count) for count in (3, 200)]
            case SpeedRow.LIVE:
                return [self._compare_clients(LIVE_ABORT, PLAIN_SSH, 200)]
            case SpeedRow.LIVE_SMALL:
                return [self._compare_clients(LIVE_ABORT, PLAIN_SSH, 3)]
            case SpeedRow.STEADY:
                return self._measure_steady_load()
            case _:
                assert_never(row)

    def _compare_scans(self) -> list[Comparison]:
        many, few = self._scale_size(MANY_PROCESSES), self._scale_size(FEW_PROCESSES)
        comparisons = []
        with self._run_crowded_hosts((many, 0), (few, 0)) as (large, small):
            for shell in SHELLS:
                case = f"{many:,} processes against {few:,}, {shell}"
                scan = partial(measure_scan_cpu_ms, shell=shell)
                comparisons.append(self._alternate_trials(case, partial(scan, large), partial(scan, small), 3))
        return comparisons

    def _compare_with_empty_host(self, time_kill: Callable[[BenchCluster], float], trials: int) -> Comparison:
        processes, mounts = self._scale_size(MANY_PROCESSES), self._scale_size(MANY_MOUNTS)
        case = f"{processes:,} processes and {mounts:,} mounts"
        with self._run_crowded_hosts((processes, mounts), (0, 0)) as (crowded, empty):
            return self._alternate_trials(case, partial(time_kill, crowded), partial(time_kill, empty), trials)

    def _compare_clients(self, client: str, baseline_client: str, count: int) -> Comparison:
        with self._run_hosts(self._scale_size(count)) as bed:
            trial = partial(_time_until_gone, client, bed)
            baseline = partial(_time_until_gone, baseline_client, bed)
            return self._alternate_trials(f"{len(bed.hosts)} hosts", trial, baseline, TRIALS_BY_HOST_COUNT[count])

    def _measure_steady_load(self) -> list[Comparison]:
        """Compare CPU time with elapsed time. The shells run at the same time, because they are mostly idle."""
        processes = self._scale_size(STEADY_PROCESSES)
        sizes = [(processes, 0)] * len(SHELLS)
        with self._run_crowded_hosts(*sizes) as beds, ThreadPoolExecutor() as threads:
            futures = []
            for bed, shell in zip(beds, SHELLS, strict=True):
                case = f"{processes:,} processes, {shell}"
                trial = partial(measure_steady_cpu_ms, bed, shell, self.steady_s)
                futures.append(threads.submit(self._alternate_trials, case, trial, lambda: self.steady_s * 1000, 1))
            return [future.result() for future in futures]

    def _alternate_trials(self, case: str, trial: Trial, baseline: Trial, trials: int) -> Comparison:
        comparison = Comparison(case, [], [])
        for _ in range(self.repeats or trials):
            comparison.measured_ms.append(self._try_trial(case, trial))
            comparison.baseline_ms.append(self._try_trial(f"{case}, baseline", baseline))
        return comparison

    def _try_trial(self, label: str, trial: Trial) -> float | None:
        try:
            took_ms = round(trial(), 2)
        except (RuntimeError, OSError) as error:
            self.print_progress(f"{label}: failed: {error}")
            return None
        self.print_progress(f"{label}: {took_ms} ms")
        return took_ms

    @contextlib.contextmanager
    def _run_crowded_hosts(self, *sizes: tuple[int, int]) -> Iterator[list[BenchCluster]]:
        """Yield a cluster of one host for each pair of process count and mount count."""
        with self._run_hosts(len(sizes)) as bed, contextlib.ExitStack() as crowds:
            for host, (processes, mounts) in zip(bed.hosts, sizes, strict=True):
                crowds.enter_context(crowd_host(bed, host, processes, mounts))
            yield [replace(bed, hosts=(host,)) for host in bed.hosts]

    @contextlib.contextmanager
    def _run_hosts(self, count: int) -> Iterator[BenchCluster]:
        try:
            with run_hosts(self.folder, count) as bed:
                yield bed
        finally:
            clean_up(self.folder)

    def _scale_size(self, size: int) -> int:
        return max(1, round(size * self.scale))


def _time_until_gone(client_name: str, bed: BenchCluster) -> float:
    slowest_ms = _kill_load(client_name, bed).emptied.max_ms
    assert slowest_ms is not None
    return slowest_ms


def _time_until_verified(client_name: str, bed: BenchCluster) -> float:
    proven = _kill_load(client_name, bed).proven
    if proven is None or proven.missing or proven.max_ms is None:
        raise RuntimeError("the load is gone, but the host was not verified")
    return proven.max_ms


def _kill_load(client_name: str, bed: BenchCluster) -> TrialResult:
    (client,) = (client for client in CLIENTS if client.name == client_name)
    result = run_trial(bed, client)
    if result.emptied.missing:
        raise RuntimeError(f"load is still running on {result.emptied.missing} of {len(bed.hosts)} hosts")
    return result
