"""An operator without internet or a builder, who has a copy of dist/ and a key for each node.

The lab has the newest releases, because Debian's containerd is too old to pin an image.
"""

import json
import os
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest

from scripts.pages import releases
from stressor.access.config.load_image import compute_default_image
from stressor.lab import host as hosting
from stressor.lab import network
from stressor.lab.access import home
from stressor.lab.paths import OPERATOR_USER, LabHost, resolve_lab_paths
from tests.e2e.access import FROM_CHECKOUT, Operator, start_profile
from tests.e2e.harness import wait_for
from tests.support.base_image import prepare_builder_environment
from tests.support.paths import ROOT
from tests.support.sshd import make_key

pytestmark = [pytest.mark.lab(profile="stock"), pytest.mark.evidence, pytest.mark.timeout(3600)]

WORKSTATION = LabHost("workstation", 50, is_node=False)
PROGRAMS = (
    "sh",
    "ssh",
    "ssh-keygen",
    "ssh-add",
    "env",
    "cat",
    "sleep",
    "timeout",
    "setsid",
    "mkdir",
    "mktemp",
    "rm",
    "tr",
)
NO_BYSTANDERS = ("--no-bystanders", "the stock lab has no other cluster")
REFUSAL = re.compile(r"(?:closed|reset|Disconnect\w*) (?:by|from) (?:authenticating|invalid) user")
FORCE_COLLECTION = """\
sed -i '/^image\\(GC\\|Minimum\\)/d' /var/lib/kubelet/config.yaml
printf '%s\\n' 'imageGCHighThresholdPercent: 1' 'imageGCLowThresholdPercent: 0' 'imageMinimumGCAge: 1s' \\
    >>/var/lib/kubelet/config.yaml
systemctl restart kubelet
"""


@pytest.fixture
def dist(tmp_path):
    """`make dist`, as on the machine that has internet."""
    env = {**os.environ, **prepare_builder_environment(resolve_lab_paths())}
    subprocess.run(("make", "dist"), cwd=ROOT, env=env, check=True, timeout=1800)
    assert (ROOT / "dist/stressor-load.tar.gz").exists(), "make dist could not build the image"
    os.sync()
    return shutil.copytree(ROOT / "dist", tmp_path / "dist")


@pytest.fixture
def operator(dist, tmp_path):
    lab = start_profile(
        "stock", "kubeadm", "--kubernetes-version", releases.KUBERNETES, "--etcd-version", releases.ETCD
    )
    lab.state.append("folders", str(lab.paths.access))
    shutil.rmtree(lab.paths.access, ignore_errors=True)
    home.write_direct_ssh_files(lab)
    home.write_kubeconfig(lab)
    network.add_host(lab.state, WORKSTATION)
    inside = (shutil.which("ip"), "netns", "exec", WORKSTATION.namespace)
    subprocess.run((*inside, "ip", "route", "del", "default"), check=True)
    (tmp_path / "bin").mkdir()
    for name in PROGRAMS:
        (tmp_path / "bin" / name).symlink_to(shutil.which(name))
    operator = Operator(lab, tmp_path, (*inside, str(tmp_path / "venv/bin/stressor")))
    operator.env = {"PATH": str(tmp_path / "bin"), "HOME": str(lab.paths.operator_home), "LC_ALL": "C.UTF-8"}
    offline = ("--no-index", "--find-links", "dist/wheelhouse", "--require-hashes", "-r", "dist/requirements.txt")
    for argv in ((Path(sys.executable).resolve(), "-m", "venv", "venv"), ("venv/bin/pip", "install", "-q", *offline)):
        subprocess.run((*inside, *argv), cwd=tmp_path, env=operator.env, check=True, timeout=300)
    os.sync()
    yield operator
    subprocess.run((*FROM_CHECKOUT, "lab", "down"), check=True, timeout=300)


def give_each_node_its_key(lab, folder):
    for host in lab.state.record.hosts:
        (folder / host.name).mkdir(parents=True)
        public_key = make_key(folder / host.name / "id_ed25519")
        (lab.paths.get_root(host) / "etc/ssh/authorized_keys" / OPERATOR_USER).write_text(f"{public_key}\n")


def count_refused_logins(lab):
    logs = {
        host.name: hosting.run_in_host(lab.state, host, ["journalctl", "-t", "sshd"]) for host in lab.state.record.hosts
    }
    return {name: len(REFUSAL.findall(log)) for name, log in logs.items()}


def collect_garbage(lab, host):
    """Return the images that remain. The lab's own load image is not pinned, and shows that the collection ran."""

    def list_images():
        return hosting.run_in_host(lab.state, host, ["ctr", "-n", "k8s.io", "images", "ls", "-q"]).split()

    hosting.run_in_host(lab.state, host, ["sh", "-ec", FORCE_COLLECTION])
    control = lab.state.record.facts["load_image"]
    wait_for(lambda: control not in list_images() or None, 400.0, lambda: "the kubelet collected no image")
    # It deletes one image after the other.
    time.sleep(10.0)
    return list_images()


def test_evidence_closed_network(operator, tmp_path, record):
    lab = operator.lab
    give_each_node_its_key(lab, tmp_path / "keys")
    first = operator.run("init", *NO_BYSTANDERS)
    assert "pass --user, and their directory with --key-dir" in " ".join((first.stdout + first.stderr).split())
    as_advised = ("init", "--user", OPERATOR_USER, "--key-dir", "keys", *NO_BYSTANDERS)
    second = operator.run(*as_advised)
    assert (second.returncode, "remove it" in " ".join(second.stderr.split())) == (2, True)
    for name in ("inventory.yaml", "stressor.yaml"):
        (tmp_path / name).unlink()
    assert "logged in to 5 of 5 hosts" in " ".join(operator.succeed(*as_advised).split())

    without_file = operator.run("preflight", "--prepare")
    assert "--image-file" in without_file.stdout + without_file.stderr
    operator.succeed("preflight", "--prepare", "--image-file", "dist/stressor-load.tar.gz")
    operator.succeed("run", "smoke")
    assert operator.run("run", "capacity", "--phases", "api", timeout_s=1800).returncode == 0
    (search,) = operator.read_report()["phases"]

    # The laptop's recipe: the run outlives the command that started it, and another login stops it.
    run = json.loads(operator.succeed("run", "--detach", operator.write_suite("cpu", "100s"), "-o", "json"))["run"]
    wait_for(lambda: operator.list_loaded_hosts(run) or None, 60.0, lambda: "no load started")
    operator.succeed("abort")
    assert operator.list_loaded_hosts(run) == []
    wait_for(lambda: operator.run("cleanup", run).returncode == 0 or None, 120.0, lambda: "the run is not cleaned up")

    result = {
        "api_load": search["kind"],
        "refused_logins": count_refused_logins(lab),
        "is_image_kept": compute_default_image() in collect_garbage(lab, lab.state.record.hosts[-1]),
    }
    record(result)
    assert releases.evaluate_closed_network(result)[1]
