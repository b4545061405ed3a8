"""Against a real Prometheus and a real node_exporter (`make experiment NAME=prometheus`)."""

import json
import shutil
import socket
import subprocess
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import urlencode

import pytest

from stressor.cli.changepoints import Ruling
from stressor.cli.night_run import ChildRunResult
from stressor.cli.nightly import night_of, tell
from stressor.core import events as ev
from stressor.journal import encode_value
from stressor.lifeline import get_journal_path
from stressor.model import Sample
from stressor.report.night import Night
from tests.exporter.test_verbs import served
from tests.manifests.test_monitoring import board, printed, rules
from tests.report.journals import (
    HEADER,
    PRESSURE,
    Item,
    build_aborted_run,
    build_event_item,
    build_loading_run,
    build_passed_run,
    encode_journal,
)

pytestmark = [pytest.mark.evidence, pytest.mark.timeout(300)]

T = TypeVar("T")
DAY_S = 86_400.0
NIGHTS = 13
CONFIG = """\
global: {{scrape_interval: 5s, evaluation_interval: 5s}}
rule_files: [alerts.yaml]
scrape_configs:
  - {{job_name: stressor, static_configs: [{{targets: ['{live}']}}]}}
  - {{job_name: node, static_configs: [{{targets: ['{node}']}}]}}
"""


def promtool(*words: object, page: str | None = None) -> str:
    """Run promtool with `page` on stdin. Assert that it succeeds, and return its output."""
    argv = ("promtool", *map(str, words))
    done = subprocess.run(argv, input=page, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def test_promtool_finds_no_fault_with_the_alert_rules(tmp_path: Path) -> None:
    (tmp_path / "alerts.yaml").write_text(printed("alerts"))
    shutil.copy(Path(__file__).with_name("alerts_test.yaml"), tmp_path)
    assert f"{len(rules())} rules found" in promtool("check", "rules", tmp_path / "alerts.yaml")
    assert "SUCCESS" in promtool("test", "rules", tmp_path / "alerts_test.yaml")


def journal_of(state: Path, run: str, began_unix_s: float, items: list[Item], suite: str) -> Path:
    boot_s = time.clock_gettime(time.CLOCK_BOOTTIME) - (time.time() - began_unix_s)
    own = replace(HEADER, run=run, suite=suite, anchor_unix_s=began_unix_s, anchor_boot_s=boot_s)
    path = get_journal_path(state, run)
    path.parent.mkdir(parents=True)
    head = {"kind": "header", **encode_value(own)}  # type: ignore[dict-item]
    _, _, records = encode_journal(items).partition(b"\n")
    path.write_bytes(json.dumps(head).encode() + b"\n" + records)
    return path


def measured(p99_s: float) -> list[Item]:
    metrics = {"write_iops": 800.0, "write_p99_s": p99_s, "write_bytes_per_s": 1e6}

    def so(item: Item) -> Item:
        found = item[2]
        if not isinstance(found, ev.LoadFinished):
            return item
        return build_event_item(replace(found, result=replace(found.result, metrics=metrics)))

    return [so(item) for item in build_passed_run()]


def tell_nights(state: Path, out: Path) -> None:
    """Export a history whose last two runs have slower writes, and a run that exited 98."""
    now_s, env = time.time(), {"STRESSOR_STATE": str(state)}
    for day in range(NIGHTS):
        run = f"r{day}"
        p99_s = 0.010 + 0.0001 * (day % 3) + (0.005 if day >= NIGHTS - 2 else 0.0)
        journal_of(state, run, now_s - (NIGHTS - day) * DAY_S, measured(p99_s), "nightly")
        ran = ChildRunResult(0, run, 68.0)
        night = night_of(ran, str(state / "history.db"), Ruling.of((), (), 0.0001), (), env)
    tell(out / "nightly.prom", ran, night, now_s)
    journal_of(state, "r98", now_s - 60.0, build_aborted_run(), "disks")
    tell(out / "disks.prom", ChildRunResult(98, "r98", 15.0), Night(98, 15.0, "r98"), now_s)


@contextmanager
def running(state: Path) -> Iterator[None]:
    """Append samples to a journal during the block."""
    began_s, over = time.time() - 12.0, threading.Event()
    path = journal_of(state, "live", began_s, build_loading_run(), "soak")

    def write() -> None:
        while not over.wait(0.5):
            at_s = time.time() - began_s
            for name, value in (("etcd_wal_fsync_p99_s", 0.004), (PRESSURE.signal, 0.2)):
                one = build_event_item(ev.SampleTaken(at_s, Sample(at_s, name, "node1", value)))
                with path.open("ab") as file:
                    file.write(encode_journal([one]).partition(b"\n")[2])

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield
    finally:
        over.set()
        writer.join()


@contextmanager
def started(*argv: str) -> Iterator[None]:
    with subprocess.Popen(argv, stderr=subprocess.DEVNULL) as child:
        try:
            yield
        finally:
            child.terminate()


def free_port() -> int:
    with socket.socket() as one:
        one.bind(("127.0.0.1", 0))
        port: int = one.getsockname()[1]
        return port


def page(url: str) -> str:
    with urllib.request.urlopen(url, timeout=10.0) as answer:
        text: str = answer.read().decode()
        return text


@dataclass(frozen=True, slots=True)
class Scene:
    """URLs of the live exporter, node_exporter and Prometheus."""

    live: str
    node: str
    prometheus: str

    def ask(self, path: str, **words: str) -> list[dict[str, Any]]:
        data = json.loads(page(f"{self.prometheus}/api/v1/{path}?{urlencode(words)}"))["data"]
        found: list[dict[str, Any]] = data["result"] if "result" in data else data["alerts"]
        return found


@pytest.fixture(scope="module")
def scene(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scene]:
    """Textfiles, a live run, and a Prometheus that scrapes both."""
    folder = tmp_path_factory.mktemp("scene")
    state, out = folder / "state", folder / "textfile"
    out.mkdir()
    node, prometheus = (f"127.0.0.1:{free_port()}" for _ in range(2))
    with ExitStack() as stack:
        patch = stack.enter_context(pytest.MonkeyPatch.context())
        patch.setenv("STRESSOR_STATE", str(state))
        tell_nights(state, out)
        stack.enter_context(running(state))
        live = stack.enter_context(served(state))
        (folder / "alerts.yaml").write_text(printed("alerts"))
        targets = CONFIG.format(live=live.split("/")[2], node=node)
        (folder / "prometheus.yml").write_text(targets)
        own = ("--collector.disable-defaults", "--collector.textfile")
        where = (f"--collector.textfile.directory={out}", f"--web.listen-address={node}")
        stack.enter_context(started("prometheus-node-exporter", *own, *where))
        files = (f"--config.file={folder}/prometheus.yml", f"--storage.tsdb.path={folder}/data")
        listen = f"--web.listen-address={prometheus}"
        stack.enter_context(started("prometheus", *files, listen))
        yield Scene(live, f"http://{node}/metrics", f"http://{prometheus}")


def within(seconds: float, ask: Callable[[], T]) -> T:
    end_s = time.monotonic() + seconds
    while time.monotonic() < end_s:
        with suppress(OSError):
            if found := ask():
                return found
        time.sleep(0.5)
    return ask()


def test_promtool_finds_no_fault_with_the_pages(scene: Scene) -> None:
    node = within(60.0, lambda: page(scene.node))
    assert "node_textfile_scrape_error 0\n" in node
    files = "".join(line for line in node.splitlines(keepends=True) if "stressor_" in line)
    for text in (page(scene.live), files):
        assert promtool("check", "metrics", page=text) == ""


def test_a_prometheus_has_data_for_each_panel_of_the_dashboard(scene: Scene) -> None:
    for panel in board()["panels"]:
        (target,) = panel["targets"]
        query = target["expr"]
        for name in ("cluster", "suite", "phase"):
            query = query.replace(f"${name}", ".*")
        found = within(60.0, lambda query=query: scene.ask("query", query=query))  # type: ignore[misc]
        assert found, panel["title"]
        print(f"{panel['title']}: {len(found)} series, first {found[0]['value'][1]}")


def test_a_prometheus_alerts_on_load_that_may_live_and_on_a_regression(scene: Scene) -> None:
    def firing() -> set[tuple[str, str]]:
        alerts = scene.ask("alerts")
        return {
            (alert["labels"].get("cluster", ""), alert["annotations"]["summary"].split("`")[1])
            for alert in alerts
            if alert["state"] == "firing" and "`" in alert["annotations"]["summary"]
        }

    wanted = {("lab", "stressor abort --cluster lab"), ("lab", "stressor changepoints --cluster lab --suite nightly")}
    within(240.0, lambda: wanted <= firing())
    assert wanted <= firing()
    print(*sorted(firing()), sep="\n")
