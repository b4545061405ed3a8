"""Record or evaluate the experiment `regression` without writing to docs/.

    python -m tests.e2e.regression record
    python -m tests.e2e.regression evaluate

Both use the directory in STRESSOR_REGRESSION_DIR. `evaluate` needs no lab, and writes evaluation.json there.
"""

import argparse
import json
import sys

from scripts.pages import regression as page
from tests.e2e.regression.attempts import locate_directory
from tests.e2e.regression.recording import record_nights
from tests.e2e.regression.replay import evaluate_directory

parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
parser.add_argument("action", choices=["record", "evaluate"])
options = parser.parse_args()
directory = locate_directory()
if options.action == "record":
    record_nights(directory)
    sys.exit()

data = evaluate_directory(directory)
(directory / "evaluation.json").write_text(json.dumps(data, indent=1) + "\n")
for night in data["nights"]:
    events = [message["event"] for message in night["messages"]]
    print(night["run"], night["kubelet"], f"{night['duration_s']} s", f"exit code {night['exit_code']}", *events)
for attempt in data["incomplete"]:
    print("not complete:", attempt)
for group, pairs in data["pairs"].items():
    for pair in pairs:
        print(group, pair["before"], pair["after"], f"exit code {pair['exit_code']}", *pair["worse"])
results = {case.title: case.evaluate(data) for case in page.CASES}
for title, (text, is_met) in results.items():
    print(f"{'MISSED' if is_met is False else 'ok'}: {title}: {text}")
sys.exit(any(is_met is False for _, is_met in results.values()))
