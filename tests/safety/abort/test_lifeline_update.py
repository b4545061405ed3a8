"""`preflight`, `run` and `drill` against a real sshd: a failure keeps the working abort route."""

import json
import re
import subprocess
import sys
import time
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
import yaml

from stressor.access.state.lifeline import (
    CLOCK_SLACK_S,
    RunEntry,
    close_run,
    get_lifeline_path,
    read_lifeline,
    record_run,
)
from stressor.main import main
from stressor.safety.cluster import checks
from stressor.safety.cluster.lifeline_update import publish_lifeline
from tests.support.sshd import Sshd, make_key, running_sshd

pytestmark = pytest.mark.ssh
PREFLIGHT = "preflight --only login"


@dataclass
class Workspace:
    folder: Path
    sshd: Sshd
    capsys: pytest.CaptureFixture

    def write_inventory(self, key=None, **more):
        host = {
            "ansible_host": "127.0.0.1",
            "ansible_port": self.sshd.port,
            "ansible_user": "root",
            "ansible_ssh_private_key_file": str(key or self.sshd.key_path),
            "stressor_known_hosts": str(self.folder / "known_hosts"),
            "etcd_metrics_url": "http://127.0.0.1:1/metrics",
            "apiserver_url": "https://127.0.0.1:1",
        }
        variables = {"stressor_cluster": "c", "stressor_load_image": "i", **more}
        groups = {"control_plane": {"hosts": {"cp1": host}}}
        document = {"all": {"vars": variables, "children": groups}}
        (self.folder / "inventory.yaml").write_text(yaml.safe_dump(document))

    def call(self, command):
        self.capsys.readouterr()
        with pytest.raises(SystemExit) as ended:
            main(command.split())
        return ended.value.code

    def read_output(self):
        return " ".join("".join(self.capsys.readouterr()).split())

    def read_stored(self):
        script = (self.folder / "lifeline" / "abort-c.sh").read_text()
        return read_lifeline(get_lifeline_path(self.folder, "c")).hosts, script

    def authorize_second_key(self):
        with (self.folder / "sshd" / "authorized").open("a") as file:
            file.write(make_key(self.folder / "second") + "\n")
        return self.folder / "second"


@pytest.fixture
def context(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    monkeypatch.setenv("STRESSOR_INVENTORY", str(tmp_path / "inventory.yaml"))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "no-kubeconfig"))
    with running_sshd(tmp_path / "sshd") as sshd:
        (tmp_path / "known_hosts").write_text(f"[127.0.0.1]:{sshd.port} {sshd.host_key}\n")
        site = Workspace(tmp_path, sshd, capsys)
        site.write_inventory()
        assert site.call(PREFLIGHT) == 0, site.read_output()
        yield site


@pytest.mark.parametrize(
    ("command", "code"), [pytest.param(PREFLIGHT, 3, marks=pytest.mark.ci), ("run cpu", 3), ("drill", 4)]
)
def test_i11_a_failed_login_keeps_the_working_lifeline_file_and_script(context, command, code):
    before = context.read_stored()
    locked = context.folder / "locked"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "secret", "-f", locked], check=True)
    context.write_inventory(locked)
    assert context.call(command) == code, context.read_output()
    assert context.read_stored() == before


def test_a_new_key_that_works_is_stored(context):
    key = context.authorize_second_key()
    context.write_inventory(key)
    assert context.call("preflight --only lifeline") == 0
    hosts, script = context.read_stored()
    assert [route.key_path for route in hosts[0].routes] == [str(key)]
    assert str(key) in script


def test_i11_the_routes_of_an_open_run_change_only_after_it_is_closed(context):
    before, now = context.read_stored(), time.time()
    record_run(context.folder, "c", RunEntry("r1", now, now + 60, "/j", "ns", None, ("cp1",)))
    context.write_inventory(context.authorize_second_key())
    assert context.call(f"{PREFLIGHT} -o json") == 3
    findings = json.loads(context.capsys.readouterr().out)["findings"]
    assert [(f["host"], f["check"]) for f in findings if f["level"] == "fail"] == [("cp1", "lifeline")]
    assert context.call("drill") == 3
    assert context.read_stored() == before
    close_run(context.folder, "c", "r1", now)
    assert context.call(PREFLIGHT) == 0
    assert context.read_stored() != before


@pytest.mark.parametrize("has_wrong_key", [True, False])
def test_i11_a_broken_known_hosts_file_does_not_reach_the_abort_script(context, has_wrong_key):
    before = context.read_stored()
    wrong = f"[127.0.0.1]:{context.sshd.port} {make_key(context.folder / 'wrong')}\n"
    (context.folder / "known_hosts").write_text(wrong if has_wrong_key else "")
    assert context.call(f"{PREFLIGHT} --all") == 3
    assert "the abort script was not rewritten" in context.read_output()
    assert context.read_stored() == before


def test_i11_a_failed_drill_exports_the_working_script(context):
    script = context.read_stored()[1]
    (context.folder / "known_hosts").write_text("")
    assert context.call("drill --export-sh exported.sh") == 4, context.read_output()
    assert (context.folder / "exported.sh").read_text() == script


@pytest.mark.parametrize(("age_s", "code"), [(0, 3), (2 * CLOCK_SLACK_S, 0)])
def test_a_removed_host_blocks_the_script_only_while_its_run_may_have_load(context, age_s, code):
    (host,), start = context.read_stored()[0], time.time() - age_s
    known_hosts = context.folder / "known_hosts_of_removed"
    known_hosts.write_text((context.folder / "known_hosts").read_text())
    route = replace(host.routes[0], user="removed", known_hosts_path=str(known_hosts))
    publish_lifeline(context.folder, "c", (host, replace(host, name="w1", routes=(route,))), start)
    record_run(context.folder, "c", RunEntry("r1", start, start + 60, "/j", "ns", None, ("w1",)))
    known_hosts.write_text("")
    assert context.call(PREFLIGHT) == code, context.read_output()


def test_an_added_host_key_reaches_the_abort_script(context):
    added = make_key(context.folder / "added")
    with (context.folder / "known_hosts").open("a") as file:
        file.write(f"[127.0.0.1]:{context.sshd.port} {added}\n")
    assert context.call(PREFLIGHT) == 0
    assert added in context.read_stored()[1]


def test_i11_an_inventory_of_another_cluster_does_not_replace_the_routes(context, monkeypatch):
    before = context.read_stored()
    monkeypatch.setattr(
        "stressor.load.preflight.cluster_collector.ClusterChecker.run",
        lambda _: checks.check_cluster_uid("other", "pinned"),
    )
    context.write_inventory(context.authorize_second_key())
    assert context.call("preflight --only pin") == 3
    assert context.read_stored() == before


def test_abort_by_host_accepts_a_key_that_only_openssh_can_read(context):
    key = context.folder / "pkcs8"
    argv = ["ssh-keygen", "-q", "-t", "rsa", "-b", "2048", "-m", "PKCS8", "-N", "", "-f", key]
    subprocess.run(argv, check=True)
    (context.folder / "sshd" / "authorized").write_text(key.with_suffix(".pub").read_text())
    args = ["abort", "--host", "127.0.0.1", "--port", str(context.sshd.port), "--key", str(key)]
    args += ["--host-key", context.sshd.host_key, "--run", "pkcs8", "--budget", "30"]
    done = subprocess.run([sys.executable, "-m", "stressor", *args], capture_output=True, text=True, timeout=60)
    assert re.search(r"127.0.0.1 +CLEAN", done.stdout), done.stdout + done.stderr


def test_a_truncated_key_is_refused_before_any_login(context):
    (context.folder / "truncated").write_text(Path(context.sshd.key_path).read_text()[:150])
    command = f"diagnose --host 127.0.0.1 --port {context.sshd.port} --key truncated"
    assert context.call(f"{command} --host-key SHA256:{'A' * 43}") == 2
    assert "it has no END line" in context.read_output()
