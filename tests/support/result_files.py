"""Write measurements in the formats that `stressor changepoints` reads, and run it on them."""

import json
import random
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from click.testing import CliRunner, Result

from stressor.base.stats.changepoint import DetectionRules
from stressor.track.regression.cli import changepoints_command
from stressor.track.regression.results.history import build_history
from stressor.track.regression.results.model import LoadedHistory, ResultSet
from stressor.track.regression.results.parse import parse_result_file
from stressor.track.tables.model import ReadOptions

NIGHTS, STEP_NIGHT = 20, 14
FIRST_NIGHT_S = 1777600800
"""2026-05-01T02:00:00Z"""
STEP_DATE = "2026-05-15"
DEFAULT_RULES = DetectionRules()


def load_history(text: str, name: str = "f", defaults: DetectionRules = DEFAULT_RULES) -> LoadedHistory:
    options = ReadOptions()
    return build_history(ResultSet(name, [parse_result_file(name, text, options)]), defaults, options)


def format_night(night: int, offset_s: float = 0) -> str:
    return datetime.fromtimestamp(FIRST_NIGHT_S + 86400 * night + offset_s, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def make_values(level: float, step: float = 1.0, seed: object = 0, nights: int = NIGHTS) -> list[float]:
    """One value per night with 2% of noise, multiplied by `step` from STEP_NIGHT on."""
    rng = random.Random(f"{seed} {level}")
    return [round(level * rng.uniform(0.98, 1.02) * (step if night >= STEP_NIGHT else 1), 1) for night in range(nights)]


def build_response(values: list[float], first_night: int = 0, **labels: str) -> dict:
    pairs = [[FIRST_NIGHT_S + 86400 * night, str(value)] for night, value in enumerate(values, first_night)]
    return {"status": "success", "data": {"resultType": "matrix", "result": [{"metric": labels, "values": pairs}]}}


def write_json(path: Path, content: object) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(json.dumps(content))


def write_kube_burner_run(
    folder: Path, night: int, p99: float, job: str = "fill", offset_s: int = 0, **summary
) -> None:
    uuid = f"{job}-{night}-{offset_s}"
    start, end = format_night(night, offset_s), format_night(night, offset_s + 300)
    job_summary = {"uuid": uuid, "timestamp": start, "metricName": "jobSummary", "elapsedTime": 300, "passed": True}
    write_json(folder / "jobSummary.json", [{**job_summary, "jobConfig": {"name": job, "qps": 20}, **summary}])
    quantiles = {"uuid": uuid, "timestamp": end, "metricName": "podLatencyQuantilesMeasurement", "jobName": job}
    write_json(
        folder / f"podLatencyQuantilesMeasurement-{job}.json", [{**quantiles, "quantileName": "Ready", "P99": p99}]
    )


def invoke_changepoints(*args: object, stdin: str | None = None) -> Result:
    return CliRunner().invoke(changepoints_command, [str(arg) for arg in args], input=stdin)


def evaluate(*args: object, stdin: str | None = None) -> dict[str, Any]:
    """Return the JSON output, with `regressions`, the date of each series' regression, and `reasons`."""
    result = invoke_changepoints(*args, "-o", "json", stdin=stdin)
    if not result.stdout:
        raise result.exception
    document = json.loads(result.stdout)
    document["regressions"] = {
        metric["metric"]: change["first_after"]["timestamp"][:10]
        for metric in document["metrics"]
        for change in metric["changes"]
        if change["regression"] and change["standing"] == "confirmed"
    }
    document["reasons"] = " ".join(metric["unknown"] or "" for metric in document["metrics"])
    document["names"] = [metric["metric"] for metric in document["metrics"]]
    return document
