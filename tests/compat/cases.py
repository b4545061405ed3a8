"""Commands whose JSON output is recorded in RELEASE/expected, by the name of the recording.

    python -m tests.compat.cases RELEASE PATH/TO/RELEASED/bin/stressor

records them with the released program. To add a case, add a line here and record again.
"""

import json
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from contextlib import contextmanager
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit

from tests.compat.workspace import (
    FIFTH_RELEASE,
    FOURTH_RELEASE,
    RELEASE,
    SECOND_RELEASE,
    SIXTH_RELEASE,
    THIRD_RELEASE,
    TIMEOUT_S,
    open_workspace,
)
from tests.support.sshd import free_port

COMMANDS = {
    "report-passed": "report rc4e96a",
    "report-breached": "report rac4853",
    "report-unfinished": "report r0d7e25",
    "report-killed": "report sf2f285",
    "report-smoke": "report r85c974",
    "report-density": "report rf4c44a",
    "status": "status rac4853",
    "compare": "compare rd59bf8 rd4803b",
    "history-list": "history list",
    "history-show-density": "history show _ --suite density",
    "history-show-night": "history show _ --suite night",
    "history-import": "history import --store new.db",
    "changepoints": "changepoints --suite night",
    "plan": "plan demo-disk --inventory inventory.yaml",
    "profile-diff": "profile diff profiles/before profiles/after",
    "diagnose-unreachable": "diagnose",
    "recover-unreachable": "recover",
    "etcd-status-unreachable": "etcd status",
    "etcd-defrag-unreachable": "etcd defrag",
    "abort-unreachable": "abort --run rac4853 --budget 1",
    "exit-codes": "exit-codes",
}
SECOND_COMMANDS = {
    **{f"report-{run.name}": f"report {run.name}" for run in sorted(SECOND_RELEASE.glob("state/runs/*"))},
    "status": "status rc38c45",
    "compare": "compare raa1791 rfc7361",
    "history-list": "history list",
    "history-show-cpu": "history show _ --suite cpu",
    "history-import": "history import --store new.db",
}
THIRD_COMMANDS = {
    **{f"report-{run.name}": f"report {run.name}" for run in sorted(THIRD_RELEASE.glob("state/runs/*"))},
    "status": "status r6aba5d",
    "compare": "compare r6aba5d r8552c8",
    "history-list": "history list",
    "history-show-soak": "history show _ --suite soak",
    "history-show-capacity": "history show _ --suite capacity",
}
FOURTH_COMMANDS = {
    **{f"report-{run.name}": f"report {run.name}" for run in sorted(FOURTH_RELEASE.glob("state/runs/*"))},
    "status": "status ra114a9",
    "compare": "compare r16fb05 ra114a9",
    "history-list": "history list",
    "history-show-nightly": "history show _ --suite nightly",
}
FIFTH_COMMANDS = {
    **{f"report-{run.name}": f"report {run.name}" for run in sorted(FIFTH_RELEASE.glob("state/runs/*"))},
    "status": "status r465d4c",
    "history-list": "history list",
    "history-show-regression": "history show _ --suite regression",
    "profile-diff": "profile diff profiles/before profiles/after",
}
SIXTH_COMMANDS = {
    **{f"report-{run.name}": f"report {run.name}" for run in sorted(SIXTH_RELEASE.glob("state/runs/*"))},
    "status": "status r2f2be3",
    "compare": "compare r32867e r377127",
    "history-list": "history list",
    "history-show-regression": "history show _ --suite regression",
    "profile-diff": "profile diff profiles/before profiles/after",
}
METRICS_PROFILES = sorted(path.stem for path in RELEASE.glob("metrics/*.yaml"))


def query_metrics_profile(workspace, name):
    """Return what `stressor metrics` reports when every series is constantly 2."""
    with serve_fake_prometheus() as url:
        times = ("--start", "2026-09-01T10:00:00Z", "--end", "2026-09-01T10:10:00Z")
        output = workspace.run_json("metrics", f"metrics/{name}.yaml", "--prometheus", url, *times)
    return json.loads(json.dumps(output).replace(url, "$URL"))


class FakePrometheus(BaseHTTPRequestHandler):
    def do_GET(self):
        query = dict(parse_qsl(urlsplit(self.path).query))
        if "start" in query:
            start, end = int(float(query["start"])), int(float(query["end"]))
            step = int(query["step"].removesuffix("s"))
            values = [[at_s, "2"] for at_s in range(start, end + 1, step)]
            data = {"resultType": "matrix", "result": [{"metric": {}, "values": values}]}
        elif query["query"] == "time()":
            data = {"resultType": "scalar", "result": [time.time(), str(time.time())]}
        else:
            value = [float(query["time"]), "2"]
            data = {"resultType": "vector", "result": [{"metric": {}, "value": value}]}
        body = json.dumps({"status": "success", "data": data}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *args):
        pass


@contextmanager
def serve_fake_prometheus():
    with HTTPServer(("127.0.0.1", 0), FakePrometheus) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()


def write_textfile(workspace):
    result = workspace.run("exporter", "textfile", "rf4c44a", "--out", "run.prom")
    assert result.returncode == 0, result.stderr
    return (workspace.path / "run.prom").read_text()


def scrape_exporter(workspace):
    """Return the exporter's page for a breached run, followed by its page for a run in progress."""
    runs = workspace.state / "runs"
    archive = runs.rename(workspace.path / "archive")
    shutil.copytree(archive / "rac4853", runs / "rac4853")
    address = f"127.0.0.1:{free_port()}"
    argv = [workspace.executable, "exporter", "serve", "--listen", address]
    with subprocess.Popen(argv, env=workspace.build_environment(), stdout=subprocess.DEVNULL) as exporter:
        try:
            breached = fetch_metrics(address, exporter)
            copy_as_running(archive / "r0d7e25", runs / "r0d7e25")
            return breached + fetch_metrics(address, exporter)
        finally:
            exporter.kill()


def copy_as_running(source, target):
    """Copy a journal, with its clock set so that its last record was written just now."""
    header, *lines = (source / "journal.jsonl").read_text().splitlines(keepends=True)
    last_s, uptime_s = json.loads(lines[-1])["t"], time.clock_gettime(time.CLOCK_BOOTTIME)
    anchor = {"anchor_unix_s": time.time() - last_s, "anchor_boot_s": uptime_s - last_s}
    header = json.dumps(json.loads(header) | anchor)
    target.mkdir()
    (target / "journal.jsonl").write_text("".join((header, "\n", *lines)))


def fetch_metrics(address, exporter):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            with opener.open(f"http://{address}/metrics", timeout=TIMEOUT_S) as response:
                return response.read().decode()
        except OSError:
            if exporter.poll() is not None or time.monotonic() > deadline:
                raise
            time.sleep(0.05)


def list_series(page):
    """Return the label names of each stressor metric of a Prometheus page."""
    samples = re.findall(r"^(stressor_\w+)(\{.*\})? ", page, re.MULTILINE)
    return {name: sorted(re.findall(r'[{,](\w+)="', labels)) for name, labels in samples}


def collect_series(workspace):
    return {
        "textfile": list_series(write_textfile(workspace)),
        "serve": list_series(scrape_exporter(workspace)),
    }


def collect_outputs(workspace):
    for name, command in COMMANDS.items():
        yield name, workspace.run_json(*command.split())
    for name in METRICS_PROFILES:
        yield f"metrics-{name}", query_metrics_profile(workspace, name)
    yield "metric-names", collect_series(workspace)


def collect_batch_outputs(workspace, commands):
    results = workspace.run_batch([[*command.split(), "-o", "json"] for command in commands.values()])
    for name, result in zip(commands, results, strict=True):
        yield name, workspace.parse_output(*result)


def record_outputs(release, executable):
    collect = {
        RELEASE: collect_outputs,
        SECOND_RELEASE: partial(collect_batch_outputs, commands=SECOND_COMMANDS),
        THIRD_RELEASE: partial(collect_batch_outputs, commands=THIRD_COMMANDS),
        FOURTH_RELEASE: partial(collect_batch_outputs, commands=FOURTH_COMMANDS),
        FIFTH_RELEASE: partial(collect_batch_outputs, commands=FIFTH_COMMANDS),
        SIXTH_RELEASE: partial(collect_batch_outputs, commands=SIXTH_COMMANDS),
    }[release]
    with tempfile.TemporaryDirectory() as path, open_workspace(Path(path), executable, release) as workspace:
        for name, output in collect(workspace):
            lines = (f"{json.dumps(key)}: {json.dumps(value)}" for key, value in output.items())
            (release / "expected" / f"{name}.json").write_text("{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    record_outputs(RELEASE.with_name(sys.argv[1]), Path(sys.argv[2]).absolute())
