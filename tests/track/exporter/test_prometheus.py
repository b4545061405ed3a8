"""Against a real Prometheus and a real node_exporter (`make experiment NAME=prometheus`)."""

import json
import shutil
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest

from stressor.access.state.lifeline import get_journal_path
from stressor.base.model.signals import Sample
from stressor.engine.controller import events as ev
from stressor.engine.journal.writer import encode_value
from stressor.load.run.child_output import RunOutput
from stressor.load.run.child_process import ChildRunResult
from stressor.track.nightly.result import NightlyResult
from stressor.track.nightly.service import evaluate_nightly_run, export_nightly_metrics
from stressor.track.regression.overrides import RuleOverrides
from tests.measure.report.test_live_requests import build_soak, build_window
from tests.support.journals import (
    HEADER,
    PRESSURE,
    Item,
    build_aborted_run,
    build_event_item,
    build_loading_run,
    build_passed_run,
    encode_journal,
)
from tests.support.paths import FIXTURE_DIR
from tests.support.urls import open_url
from tests.track.exporter.test_cli import serve_exporter
from tests.track.manifests.test_monitoring import load_dashboard, load_rules, render_manifest

pytestmark = [pytest.mark.evidence, pytest.mark.timeout(300)]

DAY_S = 86_400.0
RUN_COUNT = 13
CONFIG = """\
global: {{scrape_interval: 5s, evaluation_interval: 5s}}
rule_files: [alerts.yaml]
scrape_configs:
  - {{job_name: stressor, static_configs: [{{targets: ['{live}']}}]}}
  - {{job_name: node, static_configs: [{{targets: ['{node}']}}]}}
"""


def run_promtool(*args: object, page: str | None = None) -> str:
    """Run promtool with `page` on stdin. Assert that it succeeds, and return its output."""
    argv = ("promtool", *map(str, args))
    result = subprocess.run(argv, input=page, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout + result.stderr


def test_promtool_accepts_alert_rules(tmp_path: Path) -> None:
    (tmp_path / "alerts.yaml").write_text(render_manifest("alerts"))
    shutil.copy((FIXTURE_DIR / "alerts_test.yaml"), tmp_path)
    assert f"{len(load_rules())} rules found" in run_promtool("check", "rules", tmp_path / "alerts.yaml")
    assert "SUCCESS" in run_promtool("test", "rules", tmp_path / "alerts_test.yaml")


def write_journal(state: Path, run: str, started_unix_s: float, items: list[Item], suite: str) -> Path:
    boot_s = time.clock_gettime(time.CLOCK_BOOTTIME) - (time.time() - started_unix_s)
    header = replace(HEADER, run=run, suite=suite, anchor_unix_s=started_unix_s, anchor_boot_s=boot_s)
    path = get_journal_path(state, run)
    path.parent.mkdir(parents=True)
    head = {"kind": "header", **encode_value(header)}  # type: ignore[dict-item]
    _, _, records = encode_journal(items).partition(b"\n")
    path.write_bytes(json.dumps(head).encode() + b"\n" + records)
    return path


def build_run_with_p99(p99_s: float) -> list[Item]:
    metrics = {"write_iops": 800.0, "write_p99_s": p99_s, "write_bytes_per_s": 1e6}

    def replace_metrics(item: Item) -> Item:
        payload = item[2]
        if not isinstance(payload, ev.LoadFinished):
            return item
        return build_event_item(replace(payload, result=replace(payload.result, metrics=metrics)))

    return [replace_metrics(item) for item in build_passed_run()]


def export_nightly_runs(state: Path, out: Path) -> None:
    """Export a history whose last two runs have slower writes, and a run that exited 98."""
    now_s, env = time.time(), {"STRESSOR_STATE": str(state)}
    for day in range(RUN_COUNT):
        run = f"r{day}"
        p99_s = 0.010 + 0.0001 * (day % 3) + (0.005 if day >= RUN_COUNT - 2 else 0.0)
        write_journal(state, run, now_s - (RUN_COUNT - day) * DAY_S, build_run_with_p99(p99_s), "nightly")
        outcome = ChildRunResult(0, run, 68.0, report=RunOutput(phases=(build_soak(),)))
        result = evaluate_nightly_run(
            outcome, str(state / "history.db"), RuleOverrides.from_options((), (), 0.0001), (), env
        )
    export_nightly_metrics(out / "nightly.prom", outcome, result, now_s)
    write_journal(state, "r98", now_s - 60.0, build_aborted_run(), "disks")
    export_nightly_metrics(out / "disks.prom", ChildRunResult(98, "r98", 15.0), NightlyResult(98, 15.0, "r98"), now_s)


@contextmanager
def simulate_live_run(state: Path) -> Iterator[None]:
    """Append samples to a journal during the block."""
    began_s, stop = time.time() - 12.0, threading.Event()
    path = write_journal(state, "live", began_s, build_loading_run(), "soak")

    def write() -> None:
        while not stop.wait(0.5):
            at_s = time.time() - began_s
            events = [ev.ProbeMeasured(at_s, (build_window(at_s - 1, errors=1),))]
            for name, value in (("etcd_wal_fsync_p99_s", 0.004), (PRESSURE.signal, 0.2)):
                events.append(ev.SampleTaken(at_s, Sample(at_s, name, "node1", value)))
            with path.open("ab") as file:
                file.write(encode_journal(map(build_event_item, events)).partition(b"\n")[2])

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield
    finally:
        stop.set()
        writer.join()


@contextmanager
def start_process(*argv: str) -> Iterator[None]:
    with subprocess.Popen(argv, stderr=subprocess.DEVNULL) as child:
        try:
            yield
        finally:
            child.terminate()


def free_port() -> int:
    with socket.socket() as sock:
        sock.bind(("127.0.0.1", 0))
        port: int = sock.getsockname()[1]
        return port


def fetch_text(url: str) -> str:
    with open_url(url, timeout=10.0) as answer:
        text: str = answer.read().decode()
        return text


@dataclass(frozen=True, slots=True)
class MonitoringStack:
    """URLs of the live exporter, node_exporter and Prometheus."""

    live: str
    node: str
    prometheus: str

    def query_api(self, path: str, **params: str) -> list[dict[str, Any]]:
        data = json.loads(fetch_text(f"{self.prometheus}/api/v1/{path}?{urlencode(params)}"))["data"]
        results: list[dict[str, Any]] = data["result"] if "result" in data else data["alerts"]
        return results


@pytest.fixture(scope="module")
def monitoring(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MonitoringStack]:
    """Textfiles, a live run, and a Prometheus that scrapes both."""
    folder = tmp_path_factory.mktemp("scene")
    state, out = folder / "state", folder / "textfile"
    out.mkdir()
    node, prometheus = (f"127.0.0.1:{free_port()}" for _ in range(2))
    with ExitStack() as stack:
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        patch.setenv("STRESSOR_STATE", str(state))
        export_nightly_runs(state, out)
        stack.enter_context(simulate_live_run(state))
        live = stack.enter_context(serve_exporter(state))
        (folder / "alerts.yaml").write_text(render_manifest("alerts"))
        targets = CONFIG.format(live=live.split("/")[2], node=node)
        (folder / "prometheus.yml").write_text(targets)
        collectors = ("--collector.disable-defaults", "--collector.textfile")
        paths = (f"--collector.textfile.directory={out}", f"--web.listen-address={node}")
        stack.enter_context(start_process("prometheus-node-exporter", *collectors, *paths))
        files = (f"--config.file={folder}/prometheus.yml", f"--storage.tsdb.path={folder}/data")
        listen = f"--web.listen-address={prometheus}"
        stack.enter_context(start_process("prometheus", *files, listen))
        yield MonitoringStack(live, f"http://{node}/metrics", f"http://{prometheus}")


def poll_until_truthy[T](seconds: float, poll: Callable[[], T]) -> T:
    end_s = time.monotonic() + seconds
    while time.monotonic() < end_s:
        with suppress(OSError):
            if result := poll():
                return result
        time.sleep(0.5)
    return poll()


def test_promtool_accepts_exported_metrics(monitoring: MonitoringStack) -> None:
    node = poll_until_truthy(60.0, lambda: fetch_text(monitoring.node))
    assert "node_textfile_scrape_error 0\n" in node
    files = "".join(line for line in node.splitlines(keepends=True) if "stressor_" in line)
    for text in (fetch_text(monitoring.live), files):
        assert run_promtool("check", "metrics", page=text) == ""


def test_a_prometheus_has_data_for_each_panel_of_the_dashboard(monitoring: MonitoringStack) -> None:
    for panel in load_dashboard()["panels"]:
        (target,) = panel["targets"]
        query = target["expr"]
        for name in ("cluster", "suite", "phase"):
            query = query.replace(f"${name}", ".*")
        series = poll_until_truthy(60.0, lambda query=query: monitoring.query_api("query", query=query))  # type: ignore[misc]
        assert series, panel["title"]
        print(f"{panel['title']}: {len(series)} series, first {series[0]['value'][1]}")


def test_alerts_fire_for_unproven_load_and_regression(monitoring: MonitoringStack) -> None:
    def list_firing() -> set[tuple[str, str]]:
        alerts = monitoring.query_api("alerts")
        return {
            (alert["labels"].get("cluster", ""), alert["annotations"]["summary"].split("`")[1])
            for alert in alerts
            if alert["state"] == "firing" and "`" in alert["annotations"]["summary"]
        }

    expected = {("lab", "stressor abort --cluster lab"), ("lab", "stressor changepoints --cluster lab --suite nightly")}
    expected.add(("lab", "stressor status"))
    poll_until_truthy(240.0, lambda: expected <= list_firing())
    assert expected <= list_firing()
    print(*sorted(list_firing()), sep="\n")
