"""The same measurements give the same verdict in every layout, whatever the order of rows, separators and units."""

import csv
import io
import json
import random
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.support.result_files import FIRST_NIGHT_S, NIGHTS, STEP_DATE, evaluate, format_night, make_values, write_json

NODES = ("heron", "ibis", "wren")


class Sample(NamedTuple):
    night: int
    node: str
    ms: float

    @property
    def time(self) -> str:
        return format_night(self.night)

    @property
    def unix_s(self) -> int:
        return FIRST_NIGHT_S + 86400 * self.night


def format_duration(ms: float, rng: random.Random) -> str:
    return rng.choice([f"{ms} ms", f"{ms}ms", f"{ms / 1000:.4f} s", f"{ms * 1000:.0f}µs"])


def write_table(folder: Path, header: list[str], rows: list[list], rng: random.Random) -> Path:
    rng.shuffle(rows)
    path, delimiter = folder / "nights.txt", rng.choice([",", ";", "\t", "JSON"])
    if delimiter == "JSON":
        path.write_text("\n".join(json.dumps(dict(zip(header, row, strict=True))) for row in rows))
        return path
    if delimiter == ";":
        rows = [[str(cell).replace(".", ",") for cell in row] for row in rows]
    text = io.StringIO()
    csv.writer(text, delimiter=delimiter).writerows([header, *rows])
    path.write_text(text.getvalue())
    return path


def write_grafana(folder: Path, header: list[str], rows: list[list], rng: random.Random) -> Path:
    rng.shuffle(rows)
    delimiter, first_line, encoding = rng.choice(
        [(",", "", "utf-8"), (";", "sep=;\r\n", "utf-8-sig"), ("\t", "", "utf-16")]
    )
    lines = [delimiter.join(f'"{name}"' for name in header), *(delimiter.join(map(str, row)) for row in rows)]
    path = folder / "panel.csv"
    path.write_text(first_line + "\r\n".join(lines), encoding=encoding)
    return path


def pivot(samples: list[Sample], format_time, format_value) -> list[list]:
    values = {(sample.night, sample.node): sample.ms for sample in samples}
    return [[format_time(night), *(format_value(values[night, node]) for node in NODES)] for night in range(NIGHTS)]


def write_long(folder, samples, rng):
    rows = [[sample.time, sample.node, format_duration(sample.ms, rng)] for sample in samples]
    return write_table(folder, ["time", "metric", "value"], rows, rng)


def write_long_with_unit_column(folder, samples, rng):
    rows = [
        [sample.time, sample.node, *rng.choice([(sample.ms, "ms"), (f"{sample.ms / 1000:.4f}", "s")])]
        for sample in samples
    ]
    return write_table(folder, ["time", "metric", "value", "unit"], rows, rng)


def write_wide(folder, samples, rng):
    return write_table(folder, ["time", *NODES], pivot(samples, format_night, lambda ms: format_duration(ms, rng)), rng)


def write_labelled(folder, samples, rng):
    gap_s = rng.choice([0, 7, 4000])
    rows = [
        [format_night(night, gap_s * NODES.index(node)), f"c{night}{node}", node, ms] for night, node, ms in samples
    ]
    return write_table(folder, ["time", "commit", "machine", "p99"], rows, rng)


def write_samples(folder, samples, rng):
    run_prefix = rng.choice(["run", "note"])
    rows = [
        [format_night(night, 30 * index), f"r{night}", node, round(ms + index - 1, 1)]
        for night, node, ms in samples
        for index in range(3)
    ]
    return write_table(folder, ["time", run_prefix, "machine", "p99"], rows, rng)


def write_file_per_run(folder, samples, rng):
    for night in range(NIGHTS):
        rows = [
            f"{sample.time},{sample.node},{format_duration(sample.ms, rng)}"
            for sample in samples
            if sample.night == night
        ]
        (folder / f"run-{night}.csv").write_text("\n".join(["time,machine,p99", *rows]))
    return folder


def write_kube_burner(folder, documents, rng):
    if rng.random() < 0.5:
        write_json(folder / "all.json", documents)
        return folder / "all.json"
    for uuid in {document["uuid"] for document in documents}:
        write_json(folder / uuid / "metrics.json", [document for document in documents if document["uuid"] == uuid])
    return folder


def write_kube_burner_quantiles(folder, samples, rng):
    kind = {"metricName": "podLatencyQuantilesMeasurement"}
    documents = [
        {**kind, "uuid": f"u{night}", "timestamp": format_night(night), "quantileName": node, "P99": ms}
        for night, node, ms in samples
    ]
    return write_kube_burner(folder, documents, rng)


def write_kube_burner_metrics(folder, samples, rng):
    documents = []
    for night, node, ms in samples:
        document = {"metricName": "p99", "query": "q", "uuid": f"u{night}", "labels": {"instance": node}}
        documents += (
            {**document, "timestamp": format_night(night, 30 * index), "value": ms + index - 1} for index in range(3)
        )
    return write_kube_burner(folder, documents, rng)


def write_clusterloader2(folder, samples, rng):
    for night in range(NIGHTS):
        unit, scale = rng.choice([("ms", 1), ("s", 1000)])
        items = [
            {"data": {"Perc99": sample.ms / scale}, "unit": unit, "labels": {"Metric": sample.node}}
            for sample in samples
            if sample.night == night
        ]
        write_json(folder / f"PodStartupLatency_load_{format_night(night)}.json", {"dataItems": items})
    return folder


def write_prometheus(folder, samples, rng):
    result = [
        {
            "metric": {"instance": node, "job": "etcd"},
            "values": [[sample.unix_s, str(sample.ms / 1000)] for sample in samples if sample.node == node],
        }
        for node in NODES
    ]
    write_json(folder / "answer.json", {"status": "success", "data": {"resultType": "matrix", "result": result}})
    return folder / "answer.json"


def write_grafana_joined_raw(folder, samples, rng):
    return write_grafana(
        folder, ["Time", *NODES], pivot(samples, lambda night: (FIRST_NIGHT_S + 86400 * night) * 1000, str), rng
    )


def write_grafana_joined_formatted(folder, samples, rng):
    rows = pivot(samples, lambda night: format_night(night)[:-1].replace("T", " "), lambda ms: format_duration(ms, rng))
    return write_grafana(folder, ["Time", *NODES], rows, rng)


def write_grafana_rows(folder, samples, rng):
    rows = [[sample.unix_s * 1000, sample.node, format_duration(sample.ms, rng)] for sample in samples]
    return write_grafana(folder, ["Time", "Metric", "Value"], rows, rng)


def write_grafana_table(folder, samples, rng):
    rows = [[sample.unix_s * 1000, sample.node, "etcd", sample.ms] for sample in samples]
    return write_grafana(folder, ["Time", "instance", "job", "Value #A"], rows, rng)


def write_grafana_old_rows(folder, samples, rng):
    lines = ["Series;Time;Value", *(f'"{sample.node}";"{sample.time}";{sample.ms}' for sample in samples)]
    (folder / "export.csv").write_text("\r\n".join(lines))
    return folder / "export.csv"


LAYOUTS = (
    write_long, write_long_with_unit_column, write_wide, write_labelled, write_samples, write_file_per_run,
    write_kube_burner_quantiles, write_kube_burner_metrics, write_clusterloader2, write_prometheus,
    write_grafana_joined_raw, write_grafana_joined_formatted, write_grafana_rows, write_grafana_table,
    write_grafana_old_rows,
)  # fmt: skip


@pytest.mark.parametrize("seed", range(8))
@pytest.mark.parametrize("write", LAYOUTS)
def test_every_layout_gives_the_planted_result(tmp_path: Path, write, seed: int) -> None:
    rng = random.Random(seed)
    planted_node, step = rng.choice(NODES), (1.0, 1.4, 1.6, 0.6)[seed % 4]
    samples = []
    for node in NODES:
        values = make_values(rng.choice([40, 800, 2500]), step if node == planted_node else 1, f"{seed}{node}")
        samples += (Sample(night, node, value) for night, value in enumerate(values))
    rng.shuffle(samples)
    result = evaluate(write(tmp_path, samples, random.Random(f"{seed}{write.__name__}")), "--worse", "higher")
    assert (result["exit_code"], len(result["names"])) == (8 if step > 1 else 0, len(NODES))
    changes = [(metric["metric"], change) for metric in result["metrics"] for change in metric["changes"]]
    assert len(changes) == (step != 1)
    for name, change in changes:
        assert planted_node in name
        assert change["first_after"]["timestamp"].startswith(STEP_DATE)
        assert change["ratio"] == pytest.approx(step, rel=0.03)
