"""Follow docs/schedule.md: each schedule completes a night, an abort stops the next, and messages arrive.

The operator's machine is a worker of the lab that gets no load; in production it is outside the cluster under test.
scripts/build-cronjob-image.sh builds the image, and the installation that replaces step 1. The webhook is a mock.
"""

import json
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass

import pytest

from stressor.lab import host as lab_host
from stressor.lab.components import LabNode
from stressor.lab.paths import OPERATOR_USER, resolve_lab_paths
from tests.e2e.harness import LabHarness, wait_for
from tests.e2e.nightly.nights import LOAD_NODE, get_node
from tests.support.paths import ROOT

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.evidence, pytest.mark.timeout(1200, func_only=True)]

BUILD = ROOT / "build" / "cronjob"
IMAGE, NODE = "stressor.local/cronjob:1", "worker-b"
RECEIVER = """
import http.server, ssl, sys
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        with open("messages", "ab") as file:
            file.write(self.rfile.read(int(self.headers["Content-Length"])) + b"\\n")
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()
server = http.server.HTTPServer((sys.argv[1], 8443), Handler)
context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("ca.pem", "key.pem")
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
"""
LAB_ANSWERS = """
stressor init --inventory inventory.yaml --no-bystanders "the stock lab has no other cluster"
sed -i "s|# example: stressor_load_image: .*|stressor_load_image: $LOAD_IMAGE\\n    disposable: true|" inventory.yaml
cp ~/ca.pem .
sed -i 's/}}]/}, ca_file: ca.pem}]/' notify.yaml
"""
"""The answer to `init`, the nodes' image, consent to run on a node, and the mock webhook's certificate."""


def read_blocks(heading: str) -> list[str]:
    """Return the shell blocks of a section. The mock's certificate goes wherever notify.yaml is copied."""
    section = (ROOT / "docs/schedule.md").read_text().split(f"\n## {heading}")[1].split("\n## ")[0]
    section = section.replace("--from-file=notify.yaml", "--from-file=notify.yaml --from-file=ca.pem")
    section = section.replace("known_hosts notify.yaml", "known_hosts notify.yaml ca.pem")
    return re.findall(r"(?ms)^```sh\n(.*?)^```$", section)


@dataclass
class Operator:
    """A shell on the node, with the variables of the page. `cleanup` runs after the test."""

    node: LabNode
    variables: dict[str, str]
    cleanup: ExitStack

    def run(self, script: str, *, is_quiet: bool = False) -> str:
        variables = (f"{name}={value}" for name, value in self.variables.items())
        start = "cd; if [ -d nightly ]; then cd nightly; PATH=/opt/stressor/bin:$PATH; fi"
        shell = ("sudo", "-Hu", OPERATOR_USER, "env", *variables, "bash", "-euc", f"{start}\nexec 2>&1\n{script}")
        argv = (*lab_host.build_enter_prefix(self.node.state, self.node.host), *shell)
        done = subprocess.run(argv, input="", capture_output=True, text=True, timeout=400, check=False)
        if not is_quiet:
            print(f"$ {script.strip()}\n{done.stdout}", flush=True)
        assert done.returncode == 0, f"{script}\n{done.stdout}{done.stderr}"
        return done.stdout

    def read_messages(self) -> list[str]:
        return [json.loads(line)["text"] for line in self.run("cat ~/messages").splitlines()]


@pytest.fixture
def operator(stock_lab: LabHarness) -> Iterator[Operator]:
    """The operator after steps 1 to 3."""
    assert (BUILD / "image.tar").exists(), "run `make dist` and scripts/build-cronjob-image.sh"
    node, paths = get_node(NODE), resolve_lab_paths()
    root, address = node.paths.get_root(node.host), node.host.address
    home = root / "home" / OPERATOR_USER
    variables = {
        "CLUSTER": "staging",
        "SSH_USER": OPERATOR_USER,
        "HOSTS": " ".join(host.address for host in node.state.record.hosts),
        "WEBHOOK_URL": f"https://{address}:8443/hook",
        "IMAGE": IMAGE,
        "LOAD_IMAGE": re.findall(r"stressor_load_image: (\S+)", stock_lab.inventory_path.read_text())[0],
    }
    with ExitStack() as cleanup:
        operator = Operator(node, variables, cleanup)
        cleanup.callback(operator.run, "cd; sudo rm -rf /opt/python /opt/stressor /var/lib/stressor .ssh .kube ./*")
        shutil.copytree(sys.base_prefix, root / "opt/python", symlinks=True)
        shutil.copytree(BUILD / "venv", root / "opt/stressor", symlinks=True)
        logins = {".kube/config": paths.kubeconfig, ".ssh/id_ed25519": paths.client_key}
        for name, source in {**logins, ".ssh/known_hosts": paths.known_hosts}.items():
            (home / name).parent.mkdir(0o700, exist_ok=True)
            shutil.copy(source, home / name)
        (home / "receiver.py").write_text(RECEIVER)
        variables["ADDRESS"] = address
        operator.run("""sudo chown -R "$SSH_USER" .
            openssl req -x509 -newkey ed25519 -nodes -keyout key.pem -out ca.pem -subj /CN=mock \
                -addext "subjectAltName=IP:$ADDRESS"
            sudo systemd-run --collect --unit=receiver --same-dir python3 receiver.py "$ADDRESS" """)
        cleanup.callback(operator.run, "sudo systemctl stop receiver")
        cleanup.callback(operator.run, read_blocks("Remove the schedule")[2])
        describe, prepare = read_blocks("3.")
        for script in (*read_blocks("2."), describe, LAB_ANSWERS, prepare):
            operator.run(script)
        yield operator


def wait_for_line(read_log: Callable[[], str], pattern: str) -> str:
    """Return the log once it has such a line."""

    def find_line() -> str | None:
        time.sleep(3.0)
        log = read_log()
        is_found = re.search(pattern, log, re.MULTILINE)
        assert is_found or "\nNIGHTLY " not in log, f"the night has ended:\n{log}"
        return log if is_found else None

    return wait_for(find_line, 600.0, read_log)


def follow_first_night(operator: Operator, read_log: Callable[[], str]) -> None:
    wait_for_line(read_log, "^NIGHTLY ")
    time.sleep(3.0)
    print(log := read_log())
    assert "\nBASELINE  pod-fill: " in log
    assert re.findall(r"(?m)^VERDICT +(.*)", log)[-1] == "PASS  exit code 0"
    assert "VERDICT   PASS" in operator.run(re.findall(r"(?m)^NEXT +(.*)", log)[-1])
    (message,) = operator.read_messages()
    assert message.startswith("*stressor: Test message*\n```\nregression on staging\n")


def abort_second_night(lab: LabHarness, operator: Operator, read_log: Callable[[], str]) -> None:
    log = wait_for_line(read_log, " LOAD   phase ")
    (abort,) = re.findall(r"(?m)^STOP .*terminal: (.*)", log)
    run = abort.split()[-1]
    operator.cleanup.callback(operator.run, abort.replace(" abort ", " cleanup "))
    wait_for(lambda: lab.list_marked_processes(LOAD_NODE, run) or None, 60.0, read_log)
    operator.run(abort)
    # The kubelet still starts the pods of a fill that it had begun, and the host kills those every 5 s.
    aborted_s = time.monotonic()
    wait_for(lambda: not lab.list_marked_processes(LOAD_NODE, run) or None, 15.0, read_log)
    print(f"no load {time.monotonic() - aborted_s:.1f} s after the abort")
    print(wait_for_line(read_log, "^NIGHTLY .* exit code 99"))
    time.sleep(3.0)
    _, message = operator.read_messages()
    assert message.startswith("*stressor: Nightly run was stopped by the operator*\n```\nregression on staging\n")
    operator.run(re.findall(r"(?m)^next: (.*)", message)[0])


def test_systemd_recipe(stock_lab: LabHarness, operator: Operator) -> None:
    def read_log() -> str:
        invocation = "_SYSTEMD_INVOCATION_ID=$(systemctl show nightly.service --value --property=InvocationID)"
        return operator.run(f"sudo journalctl --output=cat {invocation}", is_quiet=True)

    operator.cleanup.callback(operator.run, read_blocks("Remove the schedule")[0])
    operator.cleanup.callback(operator.run, "sudo systemctl stop nightly.service; sudo systemctl reset-failed")
    assert "SENT " in operator.run(*read_blocks("Schedule with systemd"))
    assert operator.run("systemd-analyze verify /etc/systemd/system/nightly.*") == ""
    operator.run("""sudo sed -i 's/^OnCalendar=.*/OnActiveSec=1/' /etc/systemd/system/nightly.timer
        sudo systemctl daemon-reload; sudo systemctl restart nightly.timer""")
    follow_first_night(operator, read_log)
    operator.run("sudo systemctl start nightly.service")
    abort_second_night(stock_lab, operator, read_log)
    assert operator.run("systemctl show nightly.service --value --property=ExecMainStatus") == "99\n"


def prepare_image_and_volume(lab: LabHarness, operator: Operator) -> None:
    """The lab has no registry and no StorageClass. The local volume also pins the pods to the node."""
    node = operator.node
    lab_host.import_image(node.state, node.paths, node.host, BUILD / "image.tar")
    operator.run("sudo mkdir -p /var/lib/nightly")
    operator.cleanup.callback(operator.run, "sudo rm -rf /var/lib/nightly")
    on_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [NODE]}]}
    spec = {
        "capacity": {"storage": "5Gi"},
        "accessModes": ["ReadWriteOnce"],
        "local": {"path": "/var/lib/nightly"},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [on_node]}},
    }
    volume = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "nightly"}, "spec": spec}
    lab.kubectl("create", "-f", "-", stdin=json.dumps(volume))
    operator.cleanup.callback(lab.kubectl, "delete", "persistentvolume", "nightly", "--wait=false")


def test_cronjob_recipe(stock_lab: LabHarness, operator: Operator) -> None:
    def query(kind: str, path: str) -> str:
        return stock_lab.kubectl("get", kind, "-n", "nightly", "-o", f"jsonpath={{{path}}}")

    def read_log() -> str:
        pod = f'.items[?(@.metadata.labels.job-name=="{job}")]'
        if not query("pods", f"{pod}.status.containerStatuses[*].containerID"):
            return query("pods", f"{pod}.status")
        return stock_lab.kubectl("logs", "-n", "nightly", f"job/{job}", "--container=run")

    def change_cronjob(**spec: object) -> None:
        stock_lab.kubectl("patch", "cronjob", "stressor", "-n", "nightly", "-p", json.dumps({"spec": spec}))

    prepare_image_and_volume(stock_lab, operator)
    operator.cleanup.callback(operator.run, read_blocks("Remove the schedule")[1])
    assert "SENT " in operator.run(*read_blocks("Schedule with a CronJob"))
    change_cronjob(schedule="* * * * *")
    job = wait_for(lambda: query("jobs", ".items[*].metadata.name") or time.sleep(1.0), 90.0, lambda: "no Job")
    change_cronjob(suspend=True)
    follow_first_night(operator, read_log)
    job = "second"
    operator.run("kubectl create job --namespace nightly second --from cronjob/stressor")
    abort_second_night(stock_lab, operator, read_log)
    assert "exit code 99 matching FailJob rule at index 1" in query("job/second", ".status.conditions[*].message")
