"""Member facts that depend on the distribution: RKE2 and k3s settings, certificate paths."""

import json
import shutil
import subprocess
from dataclasses import replace

import pytest

from stressor.safety.etcd.model.readings import ClientFiles, ProcessInfo
from stressor.safety.etcd.probes import discovery
from stressor.safety.etcd.probes.facts import HostResponses, build_member_facts
from stressor.safety.etcd.probes.host import ProcessScan, ScannedEtcd
from stressor.safety.etcd.probes.scripts import build_installation_command

RANCHER = "config.yaml.d/50-rancher.yaml"
SECRET = "K10secret"
UNIT = "[Service]\nExecStart=/usr/local/bin/k3s \\\n    server \\\n\t'--token' \\\n\t'K10secret' \\\n"


def read_facts(tmp_path, distro, files, shell=("sh",)):
    for name, text in files.items():
        path = tmp_path / name if name.endswith(".service") else tmp_path / distro / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    _, flag, script, *arguments = build_installation_command()
    for directory in ("/etc/rancher", "/etc/systemd/system"):
        script = script.replace(directory, str(tmp_path))
    script = script.replace("$limit systemctl", "true")
    result = subprocess.run([*shell, flag, script, *arguments], capture_output=True, text=True, timeout=20, check=True)
    assert SECRET not in result.stdout + result.stderr
    parsed = replace(discovery.parse_installation(result.stdout), manifest=None, existing_paths=frozenset())
    return build_member_facts("n1", HostResponses(f"/var/lib/rancher/{distro}/server/db/etcd", installation=parsed))


@pytest.mark.parametrize("distro", ["rke2", "k3s"])
def test_i11_a_server_without_process_or_manifest_should_have_an_api_server(tmp_path, distro):
    assert read_facts(tmp_path, distro, {}).serves_api is True


@pytest.mark.parametrize(
    ("files", "serves_api"),
    [
        ({"config.yaml": f"token: {SECRET}\ndisable-apiserver: true\n"}, False),
        ({"config.yaml": '\ufeffdisable-apiserver: "True"  # etcd only\r\n'}, False),
        ({"config.yaml": "# disable-apiserver: true\n"}, True),
        ({RANCHER: json.dumps({"disable-apiserver": True, "token": SECRET}, indent=2)}, False),
        ({RANCHER: json.dumps({"token": SECRET, "disable-apiserver": True})}, False),
        ({"config.yaml": "disable-apiserver: true", RANCHER: "disable-apiserver: false"}, True),
        ({"config.yaml.d/old.yaml.bak": "disable-apiserver: true"}, True),
        ({"k3s.service": UNIT + "\t'--disable-apiserver' \\\n\t'--debug' \\\n"}, False),
        ({"k3s.service": UNIT + "\t'--disable-apiserver=false' \\\n"}, True),
    ],
)
def test_disable_apiserver_is_read_in_order_of_precedence(tmp_path, files, serves_api):
    assert read_facts(tmp_path, "k3s", files).serves_api is serves_api


@pytest.mark.parametrize("shell", [("dash",), ("bash",), ("busybox", "ash")])
def test_the_api_port_is_read_by_every_shell(tmp_path, shell):
    if shutil.which(shell[0]) is None:
        pytest.skip(f"{shell[0]} is not installed")
    files = {RANCHER: json.dumps({"https-listen-port": 7443, "token": SECRET})}
    assert read_facts(tmp_path, "k3s", files, shell).api_port == 7443
    files = {"k3s.service": UNIT + "\t'--https-listen-port' \\\n\t'8443' \\\n"}
    assert read_facts(tmp_path, "k3s", files, shell).api_port == 8443


def test_a_stopped_k3s_with_its_own_data_directory_is_recognised():
    host = discovery.EtcdInstallation(units={"k3s.service": discovery.SystemdUnit("k3s.service", "failed")})
    assert build_member_facts("n1", HostResponses("/opt/kdata/server/db/etcd", installation=host)).unit == "k3s.service"


def test_client_files_keep_the_root_of_the_etcd_process():
    process = ProcessInfo(812, "/usr/bin/etcd", 1, argv=("etcd", "--data-dir=/var/lib/etcd"))
    scan = ProcessScan(None, None, None, (), (), (ScannedEtcd(process),), sees_all=True)
    answers = HostResponses("/var/lib/etcd", scan=scan, client_files=ClientFiles("/ca", "/crt", "/key"))
    assert build_member_facts("n1", answers).client_files.root == "/proc/812/root"
