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

from stressor.errors import ProfileError
from stressor.profiles.decode import decode
from tests.profiles import made
from tests.profiles.recorded import FIXTURES

SEED = 20261222
REAL_EVERY = 50
"""A real profile takes a hundred times as long as a small one."""
SMALL = made.raw({("main", "a"): 5, ("main", "a", "b"): 3, ("gc",): 300}) + made.number(200, 1)

Edit = tuple[float, int, bytes]
"""The position (0 to 1), the number of bytes to remove, and the bytes to insert."""


def edited(data: bytes, edits: Iterable[Edit]) -> bytes:
    for place, gone, put in edits:
        at = int(place * len(data))
        data = data[:at] + put + data[at + gone :]
    return data


def _edits(chance: Random) -> list[Edit]:
    """Mostly replace bytes, so that lengths stay valid and errors are found late."""
    found = []
    for _ in range(chance.randint(1, 4)):
        put = chance.randbytes(chance.randint(0, 4))
        gone = len(put) if chance.random() < 0.8 else chance.randint(0, 40)
        found.append((chance.random(), gone, put))
    return found


def largest() -> bytes:
    """Build a profile near all decoder limits: full tables, four-byte characters, and incompressible padding."""
    places, calls, stacks = 80_000, 12, 60_000
    samples = (
        made.packed(1, (at + 1, *((at * 7 + step * 13) % places + 1 for step in range(calls)))) for at in range(stacks)
    )
    cost = made.packed(2, made.values(1))
    lines = [made.span(4, made.number(1, at + 1)) for at in range(places)]
    tables = (
        made.span(4, made.number(1, at + 1) + b"".join(lines[at : at + 2 + at % 2]))
        + made.span(5, made.number(1, at + 1) + made.number(2, at + 5))
        for at in range(places)
    )
    names = (f"\N{GRINNING FACE}{at:06}{'x' * 38}" for at in range(places))
    ballast = made.span(40, Random(SEED).randbytes(5_500_000))
    return gzip.compress(
        b"".join(
            (
                made.HEAD,
                *(made.span(2, one + cost) for one in samples),
                *tables,
                made.strings((*made.KINDS, *names, *[""] * 319_000)),
                made.number(12, made.PERIOD_NS),
                ballast,
            )
        )
    )


def _peak_mib() -> float:
    """Return this process's peak memory. getrusage would include its parent's."""
    found = re.search(r"VmHWM:\s+(\d+) kB", Path("/proc/self/status").read_text())
    assert found is not None
    return int(found[1]) / 1024


def _read(packed: bytes) -> str:
    """Any exception but ProfileError ends the program."""
    try:
        decode(packed)
    except ProfileError:
        return "refused"
    return "read"


def main(count: int, largest: Path) -> None:
    chance = Random(SEED)
    real = gzip.decompress((FIXTURES / "mix.pb.gz").read_bytes())
    last = largest.read_bytes()
    became: Counter[str] = Counter()
    slowest_s, before_mib = 0.0, _peak_mib()
    for at in range(count):
        packed = gzip.compress(edited(SMALL if at % REAL_EVERY else real, _edits(chance)), 1)
        if at % 10 == 9:
            packed = edited(packed, _edits(chance))
        began_s = time.process_time()
        became[_read(packed)] += 1
        slowest_s = max(slowest_s, time.process_time() - began_s)
    mutated_mib = _peak_mib() - before_mib
    began_s = time.process_time()
    figures = {
        "mutations": count,
        **became,
        "slowest_cpu_s": round(slowest_s, 3),
        "memory_mib": round(mutated_mib, 1),
        "largest": _read(last),
        "largest_cpu_s": round(time.process_time() - began_s, 1),
        "largest_memory_mib": round(_peak_mib() - before_mib, 1),
    }
    print(json.dumps(figures))


if __name__ == "__main__":
    main(int(sys.argv[1]), Path(sys.argv[2]))
