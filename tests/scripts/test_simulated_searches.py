"""Each criterion of the experiment `capacity-sim` can fail."""

import pytest

from scripts.pages.simulated_searches import DISTURBANCES, evaluate_simulation
from stressor.lab.simulation.api_models import API_MODELS

EXACT = {"p5": 1.0, "median": 1.0, "max": 1.0}


def build_result():
    rows = []
    for name, model in API_MODELS.items():
        answers, share = (100, EXACT) if model.has_capacity else (0, None)
        rows.append({"model": name, "resource": "api", "runs": 100, "answers": answers, "share": share, "gates": 0})
    disturbances = [{"disturbance": name, "runs": 100, "unaffected": 95, "gates": 0} for name in DISTURBANCES]
    return {"rows": rows, "disturbances": disturbances}


def test_good_result_is_met():
    assert evaluate_simulation(build_result()) == ("every criterion is met", True)


@pytest.mark.parametrize(
    ("name", "changes"),
    [
        ("sharp knee", {"share": {**EXACT, "p5": 0.74}}),
        ("sharp knee", {"share": {**EXACT, "max": 1.06}}),
        ("sharp knee", {"answers": 94}),
        ("sharp knee", {"gates": 1}),
        ("sharp knee", {"model": "another"}),
        ("no knee", {"share": {**EXACT, "p5": 0.9}}),
        ("stall every five minutes", {"answers": 84}),
        ("unhealthy at idle", {"answers": 1}),
        ("one unhealthy server", {"answers": 6}),
        ("stall every minute", {"answers": 6}),
        ("stall", {"unaffected": 94}),
        ("slow fsync", {"gates": 1}),
        ("slow fsync", {"disturbance": "another"}),
    ],
)
def test_one_bad_or_missing_row_is_not_met_and_is_named(name, changes):
    result = build_result()
    for row in (*result["rows"], *result["disturbances"]):
        if name in (row.get("model"), row.get("disturbance")):
            row.update(changes)
    assert evaluate_simulation(result)[1] is False
    assert name in evaluate_simulation(result)[0]
