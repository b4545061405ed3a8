"""Run Apache Otava on series from stdin (one JSON list per line), and print its change points and CPU time.

With the argument `nightly`, it evaluates after every run from the tenth on.
"""

import json
import sys
import time

from otava.analysis import compute_change_points

nightly = sys.argv[1:] == ["nightly"]
compute_change_points([1.0, 2.0] * 10)  # Warm up, so that lazy imports are not timed.
for line in sys.stdin:
    values = json.loads(line)
    counts = range(10, len(values) + 1) if nightly else (len(values),)
    started_s = time.process_time()
    changes = [[int(point.index) for point in compute_change_points(values[:n])[0]] for n in counts]
    print(json.dumps({"found": changes, "cpu_s": time.process_time() - started_s}), flush=True)
