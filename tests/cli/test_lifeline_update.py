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

from stressor.checks import pin
from stressor.engine.lifeline_update import publish
from stressor.lifeline import CLOCK_SLACK_S, RunEntry, close_run, path_of, read, record_run
from stressor.main import main
from tests.sshd import Sshd, make_key, running_sshd

pytestmark = pytest.mark.ssh
PREFLIGHT = "preflight --only login"


@dataclass
class Site:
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
        return read(path_of(self.folder, "c")).hosts, script

    def authorize_second_key(self):
        with (self.folder / "sshd" / "authorized").open("a") as file:
            file.write(make_key(self.folder / "second") + "\n")
        return self.folder / "second"


@pytest.fixture
def site(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    monkeypatch.setenv("STRESSOR_INVENTORY", str(tmp_path / "inventory.yaml"))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "no-kubeconfig"))
    with running_sshd(tmp_path / "sshd") as sshd:
        (tmp_path / "known_hosts").write_text(f"[127.0.0.1]:{sshd.port} {sshd.host_key}\n")
        site = Site(tmp_path, sshd, capsys)
        site.write_inventory()
        assert site.call(PREFLIGHT) == 0, site.read_output()
        yield site


@pytest.mark.parametrize(
    ("command", "code"),
    [pytest.param(PREFLIGHT, 3, marks=pytest.mark.ci), ("run cpu", 3), ("drill", 4)],
)
def test_i11_a_failed_login_keeps_the_working_lifeline_file_and_script(site, command, code):
    before = site.read_stored()
    locked = site.folder / "locked"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "secret", "-f", locked], check=True)
    site.write_inventory(locked)
    assert site.call(command) == code, site.read_output()
    assert site.read_stored() == before


def test_a_new_key_that_works_is_stored(site):
    key = site.authorize_second_key()
    site.write_inventory(key)
    assert site.call("preflight --only lifeline") == 0
    hosts, script = site.read_stored()
    assert [route.key_path for route in hosts[0].routes] == [str(key)]
    assert str(key) in script


def test_i11_the_routes_of_an_open_run_change_only_after_it_is_closed(site):
    before, now = site.read_stored(), time.time()
    record_run(site.folder, "c", RunEntry("r1", now, now + 60, "/j", "ns", None, ("cp1",)))
    site.write_inventory(site.authorize_second_key())
    assert site.call(f"{PREFLIGHT} -o json") == 3
    findings = json.loads(site.capsys.readouterr().out)["findings"]
    assert [(f["host"], f["check"]) for f in findings if f["level"] == "fail"] == [("cp1", "lifeline")]
    assert site.call("drill") == 3
    assert site.read_stored() == before
    close_run(site.folder, "c", "r1", now)
    assert site.call(PREFLIGHT) == 0
    assert site.read_stored() != before


@pytest.mark.parametrize("has_wrong_key", [True, False])
def test_i11_a_broken_known_hosts_file_does_not_reach_the_abort_script(site, has_wrong_key):
    before = site.read_stored()
    wrong = f"[127.0.0.1]:{site.sshd.port} {make_key(site.folder / 'wrong')}\n"
    (site.folder / "known_hosts").write_text(wrong if has_wrong_key else "")
    assert site.call(PREFLIGHT) == 3
    assert "the abort script was not rewritten" in site.read_output()
    assert site.read_stored() == before


def test_i11_a_failed_drill_exports_the_working_script(site):
    script = site.read_stored()[1]
    (site.folder / "known_hosts").write_text("")
    assert site.call("drill --export-sh exported.sh") == 4, site.read_output()
    assert (site.folder / "exported.sh").read_text() == script


@pytest.mark.parametrize(("age_s", "code"), [(0, 3), (2 * CLOCK_SLACK_S, 0)])
def test_a_removed_host_blocks_the_script_only_while_its_run_may_have_load(site, age_s, code):
    (host,), start = site.read_stored()[0], time.time() - age_s
    known_hosts = site.folder / "known_hosts_of_removed"
    known_hosts.write_text((site.folder / "known_hosts").read_text())
    route = replace(host.routes[0], user="removed", known_hosts_path=str(known_hosts))
    publish(site.folder, "c", (host, replace(host, name="w1", routes=(route,))), start)
    record_run(site.folder, "c", RunEntry("r1", start, start + 60, "/j", "ns", None, ("w1",)))
    known_hosts.write_text("")
    assert site.call(PREFLIGHT) == code, site.read_output()


def test_an_added_host_key_reaches_the_abort_script(site):
    added = make_key(site.folder / "added")
    with (site.folder / "known_hosts").open("a") as file:
        file.write(f"[127.0.0.1]:{site.sshd.port} {added}\n")
    assert site.call(PREFLIGHT) == 0
    assert added in site.read_stored()[1]


def test_i11_an_inventory_of_another_cluster_does_not_replace_the_routes(site, monkeypatch):
    before = site.read_stored()
    monkeypatch.setattr("stressor.cli.cluster_asks.ClusterChecker.run", lambda _: pin.judge("other", "pinned"))
    site.write_inventory(site.authorize_second_key())
    assert site.call("preflight --only pin") == 3
    assert site.read_stored() == before


def test_abort_by_host_accepts_a_key_that_only_openssh_can_read(site):
    key = site.folder / "pkcs8"
    argv = ["ssh-keygen", "-q", "-t", "rsa", "-b", "2048", "-m", "PKCS8", "-N", "", "-f", key]
    subprocess.run(argv, check=True)
    (site.folder / "sshd" / "authorized").write_text(key.with_suffix(".pub").read_text())
    words = ["abort", "--host", "127.0.0.1", "--port", str(site.sshd.port), "--key", str(key)]
    words += ["--host-key", site.sshd.host_key, "--run", "pkcs8", "--budget", "30"]
    done = subprocess.run([sys.executable, "-m", "stressor", *words], capture_output=True, text=True, timeout=60)
    assert re.search(r"127.0.0.1 +CLEAN", done.stdout), done.stdout + done.stderr


def test_a_truncated_key_is_refused_before_any_login(site):
    (site.folder / "truncated").write_text(Path(site.sshd.key_path).read_text()[:150])
    command = f"diagnose --host 127.0.0.1 --port {site.sshd.port} --key truncated"
    assert site.call(f"{command} --host-key SHA256:{'A' * 43}") == 2
    assert "it has no END line" in site.read_output()
