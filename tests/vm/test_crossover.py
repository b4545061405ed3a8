"""Two virtual machines swap PSI with GRUB and real reboots (`make experiment NAME=crossover`).

Emulation noise exceeds the cost of PSI, so one outcome has a known effect: a probe that prints 10 more if it can read
the pressure files.
"""

import json
from collections.abc import Callable
from pathlib import Path

from tests.e2e.harness import LabHarness
from tests.support import qemu
from tests.vm.workers import LIFE_S, MARKS, add_vm_workers, run_drill, start_psi, wait_for_exit

pytestmark = MARKS

KNOWN_EFFECT_PROBE = (
    "known_count=sh -c 'cat /proc/pressure/cpu >/dev/null 2>&1 && more=1; echo 1${more:-0}0.$(date +%N)'"
)
SHORT = ("--washout", "3s", "--hold", "3s", "--loops", "5000", "--repeats", "1")
BLOCKS = ("--blocks", "3")
"""Twelve reboots: enough for an interval, too few for a p below 0.25."""


def test_evidence_crossover(lab: LabHarness, tmp_path: Path, record: Callable[[object], None]) -> None:
    machines = [qemu.VmSpec(f"vm{on}", psi=bool(on), cpus=1, life_s=LIFE_S) for on in (0, 1)]
    with add_vm_workers(lab, tmp_path, *machines) as bed:
        args = ("crossover", "--for", "grub", *SHORT, "--probe", KNOWN_EFFECT_PROBE, "--seed", "1")
        code, output = wait_for_exit(start_psi(bed, *args, "--confirm", "lab"))
        assert (code, "vm0: abort has never been drilled" in output) == (3, True)
        run_drill(bed)
        assert "no p below 1.0 is possible" in wait_for_exit(start_psi(bed, *args, "--blocks", "1"))[1]
        code, output = wait_for_exit(start_psi(bed, *args, *BLOCKS, "--confirm", "lab", "-o", "json"))
        booted = [bed.ssh(item.name, "cat", "/proc/cmdline").split()[-1] for item in machines]
    document = json.loads(output)
    assert (code, document["left"], booted) == (6, {}, ["psi=0", "psi=1"])
    effects = {name: item["effects"]["treatment"] for name, item in document["outcomes"].items()}
    assert sorted(effects) == ["cpu_busy_ratio", "known_count", "sched_pipe_us"]
    assert all(item["low"] < item["value"] < item["high"] for item in effects.values())
    assert 9 < effects["known_count"]["value"] < 11
    assert document["outcomes"]["known_count"]["p"] == 0.25
    record({"reboots": len(document["rebooted"]), "outcomes": document["outcomes"]})
