"""The `record` fixture, which writes an experiment's result to docs/evidence/NAME.json."""

import json
import sys
from collections.abc import Callable, Iterator

import pytest

from scripts.pages import results
from tests.support.provenance import collect_provenance


@pytest.fixture
def record(request: pytest.FixtureRequest) -> Iterator[Callable[[object], None]]:
    """Yield a function that records measurements with their commit, date and machine.

    If the test fails before it calls that function, the stored result gains the key `later_failure`.
    """
    name = request.node.name.removeprefix("test_evidence_").replace("_", "-")
    name = name.replace("[", "-").removesuffix("]")  # Each parameter has its own file.
    path = results.FOLDER / f"{name}.json"
    earlier_failures, is_recorded = request.session.testsfailed, False

    def write_evidence(measurements: object) -> None:
        nonlocal is_recorded
        document = {"evidence": name, **collect_provenance(), "figures": measurements}
        path.write_text(json.dumps(document, indent=1) + "\n")
        print(json.dumps(document), file=sys.stderr)
        is_recorded = True

    yield write_evidence

    # Without this, the benchmarks page would still show an older success as met.
    if request.session.testsfailed > earlier_failures and not is_recorded and path.exists():
        document = {**results.load_result(name), "later_failure": collect_provenance()}
        path.write_text(json.dumps(document, indent=1) + "\n")
