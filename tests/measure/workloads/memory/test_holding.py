"""The load image holds memory at no cost, except where swap could take it away."""

import os
import time
from pathlib import Path

import pytest

from stressor.base.model.outcomes import Verdict
from stressor.measure.workloads.base import memory_stress
from tests.e2e.harness import wait_for
from tests.support.load_container import MIB, list_descendants, measure_cpu_s, measure_memory_bytes, start_load

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster]

HELD_BYTES, HOLD_S = 256 * MIB, 10
COMMAND = memory_stress.build_command({"bytes": "256MiB"}, HOLD_S)


def show_swap(folder, line):
    lines = [line if old.startswith("SwapTotal:") else old for old in Path("/proc/meminfo").read_text().splitlines()]
    (folder / "meminfo").write_text("\n".join(lines) + "\n")
    return {"/proc/meminfo": folder / "meminfo"}


def is_idle(load):
    before_s = measure_cpu_s(load)
    time.sleep(0.3)
    return measure_cpu_s(load) - before_s < 0.001


def wait_until_filled(load):
    wait_for(lambda: measure_memory_bytes(load) > HELD_BYTES or None, HOLD_S, lambda: "the memory was not filled")
    wait_for(lambda: is_idle(load) or None, HOLD_S, lambda: "stress-ng is still reading the memory back")


def read_written_bytes(load):
    output, _ = load.communicate(timeout=HOLD_S + 10)
    result = memory_stress.parse_result(output, load.returncode, HOLD_S, "n1")
    assert result.verdict is Verdict.PASS, result.problems
    return result.metrics["written_bytes"]


def test_without_swap_memory_is_written_once_and_stays(tmp_path):
    with start_load(COMMAND, show_swap(tmp_path, "SwapTotal:             0 kB")) as load:
        wait_until_filled(load)
        before_s = measure_cpu_s(load)
        time.sleep(5)
        assert 0 <= measure_cpu_s(load) - before_s < 0.005
        assert measure_memory_bytes(load) > HELD_BYTES
        assert read_written_bytes(load) == HELD_BYTES


@pytest.mark.parametrize("line", ["SwapTotal:       1048570 kB", "Unknown: 0 kB"])
def test_with_swap_or_unknown_swap_memory_is_rewritten(tmp_path, line):
    with start_load(COMMAND, show_swap(tmp_path, line)) as load:
        assert read_written_bytes(load) == 2 * HELD_BYTES


def test_no_two_pages_are_equal_so_none_can_be_merged(tmp_path):
    with start_load(COMMAND, show_swap(tmp_path, "SwapTotal: 0 kB")) as load:
        wait_until_filled(load)
        worker = Path(f"/proc/{list_descendants(load.pid)[-1]}")
        ranges = [line.split()[0].split("-") for line in (worker / "maps").read_text().splitlines()]
        _, end = max(((int(start, 16), int(end, 16)) for start, end in ranges), key=lambda pair: pair[1] - pair[0])
        with (worker / "mem").open("rb") as memory:
            pages = {os.pread(memory.fileno(), 64, address) for address in range(end - HELD_BYTES, end, 4096)}
    assert len(pages) == HELD_BYTES // 4096
