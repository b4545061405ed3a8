"""Generate thousands of corrupted profiles and measure the cost of decoding them.

`python -m tests.support.pprof_mutations COUNT FILE` decodes COUNT corrupted profiles, then FILE, and prints the results
as JSON. It is a separate process so that its memory can be measured.
"""

import gzip
import json
import re
import sys
import time
from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from random import Random

from stressor.base.errors import ProfileError
from stressor.measure.profiling.pprof import decode_profile
from tests.support import pprof_builder
from tests.support.pprof_fixtures import FIXTURES

SEED = 20261222
REAL_EVERY = 50
"""A real profile takes a hundred times as long as a small one."""
SMALL = pprof_builder.build_raw_profile(
    {("main", "a"): 5, ("main", "a", "b"): 3, ("gc",): 300}
) + pprof_builder.encode_number(200, 1)

Edit = tuple[float, int, bytes]
"""The position (0 to 1), the number of bytes to remove, and the bytes to insert."""


def apply_edits(data: bytes, edits: Iterable[Edit]) -> bytes:
    for position, removed, inserted in edits:
        offset = int(position * len(data))
        data = data[:offset] + inserted + data[offset + removed :]
    return data


def _generate_edits(rng: Random) -> list[Edit]:
    """Mostly replace bytes, so that lengths stay valid and errors are found late."""
    edits = []
    for _ in range(rng.randint(1, 4)):
        inserted = rng.randbytes(rng.randint(0, 4))
        removed = len(inserted) if rng.random() < 0.8 else rng.randint(0, 40)
        edits.append((rng.random(), removed, inserted))
    return edits


def build_largest_profile() -> bytes:
    """Build a profile near all decoder limits: full tables, four-byte characters, and incompressible padding."""
    locations, calls, stacks = 80_000, 12, 60_000
    samples = (
        pprof_builder.encode_packed(1, (index + 1, *((index * 7 + step * 13) % locations + 1 for step in range(calls))))
        for index in range(stacks)
    )
    cost = pprof_builder.encode_packed(2, pprof_builder.build_sample_values(1))
    lines = [pprof_builder.encode_bytes(4, pprof_builder.encode_number(1, index + 1)) for index in range(locations)]
    tables = (
        pprof_builder.encode_bytes(
            4, pprof_builder.encode_number(1, index + 1) + b"".join(lines[index : index + 2 + index % 2])
        )
        + pprof_builder.encode_bytes(
            5, pprof_builder.encode_number(1, index + 1) + pprof_builder.encode_number(2, index + 5)
        )
        for index in range(locations)
    )
    names = (f"\N{GRINNING FACE}{index:06}{'x' * 38}" for index in range(locations))
    ballast = pprof_builder.encode_bytes(40, Random(SEED).randbytes(5_500_000))
    return gzip.compress(
        b"".join(
            (
                pprof_builder.SAMPLE_TYPES,
                *(pprof_builder.encode_bytes(2, sample + cost) for sample in samples),
                *tables,
                pprof_builder.encode_strings((*pprof_builder.BASE_STRINGS, *names, *[""] * 319_000)),
                pprof_builder.encode_number(12, pprof_builder.PERIOD_NS),
                ballast,
            )
        )
    )


def _read_peak_mib() -> float:
    """Return this process's peak memory. getrusage would include its parent's."""
    match = re.search(r"VmHWM:\s+(\d+) kB", Path("/proc/self/status").read_text())
    assert match is not None
    return int(match[1]) / 1024


def _try_decode(packed: bytes) -> str:
    """Any exception but ProfileError ends the program."""
    try:
        decode_profile(packed)
    except ProfileError:
        return "refused"
    return "read"


def main(count: int, largest: Path) -> None:
    rng = Random(SEED)
    real = gzip.decompress((FIXTURES / "mix.pb.gz").read_bytes())
    last = largest.read_bytes()
    outcomes: Counter[str] = Counter()
    slowest_s, before_mib = 0.0, _read_peak_mib()
    for index in range(count):
        packed = gzip.compress(apply_edits(SMALL if index % REAL_EVERY else real, _generate_edits(rng)), 1)
        if index % 10 == 9:
            packed = apply_edits(packed, _generate_edits(rng))
        started_s = time.process_time()
        outcomes[_try_decode(packed)] += 1
        slowest_s = max(slowest_s, time.process_time() - started_s)
    mutated_mib = _read_peak_mib() - before_mib
    started_s = time.process_time()
    results = {
        "mutations": count,
        **outcomes,
        "slowest_cpu_s": round(slowest_s, 3),
        "memory_mib": round(mutated_mib, 1),
        "largest": _try_decode(last),
        "largest_cpu_s": round(time.process_time() - started_s, 1),
        "largest_memory_mib": round(_read_peak_mib() - before_mib, 1),
    }
    print(json.dumps(results))


if __name__ == "__main__":
    main(int(sys.argv[1]), Path(sys.argv[2]))
