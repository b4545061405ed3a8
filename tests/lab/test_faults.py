"""Each fault has its effect, and healing removes it and is idempotent."""

import json
import re

import pytest

from stressor.lab import host as lab_host
from tests.lab.conftest import LabDriver, wait_until
from tests.support.urls import open_url

pytestmark = [pytest.mark.lab, pytest.mark.timeout(4000)]


def _is_api_live(lab: LabDriver, name: str) -> bool:
    import ssl

    unverified = ssl._create_unverified_context()
    url = f"{lab.get_host(name).api_url}/livez"
    try:
        with open_url(url, timeout=2, context=unverified) as answer:
            return bool(answer.status == 200)
    except OSError:
        return False


def _has_ssh_banner(lab: LabDriver, name: str) -> bool:
    return lab_host.has_ssh_banner(lab.get_host(name).address, 22, 1.5)


@pytest.mark.parametrize(("fault", "name"), [("sshd", "node2"), ("freeze", "node3")])
def test_suspended_sshd_accepts_connections_but_sends_no_banner(lab: LabDriver, fault: str, name: str) -> None:
    lab.run_command("break", fault, name)
    lab.run_command("break", fault, name)
    assert not _has_ssh_banner(lab, name)
    assert _has_ssh_banner(lab, "node1")
    lab.run_command("heal")
    wait_until(lambda: _has_ssh_banner(lab, name), 5, "sshd answers again")
    assert "nothing was broken" in lab.run_command("heal").stdout


def test_cut_link_affects_only_its_host(lab: LabDriver) -> None:
    lab.run_command("break", "cut", "bystander")
    assert not _has_ssh_banner(lab, "bystander")
    assert _has_ssh_banner(lab, "node2")
    lab.run_command("heal")
    wait_until(lambda: _has_ssh_banner(lab, "bystander"), 5, "the cable works again")


def test_killed_api_server_stays_down_until_healed(lab: LabDriver) -> None:
    lab.run_command("break", "apiserver", "node2")
    wait_until(lambda: not _is_api_live(lab, "node2"), 2, "the API server is gone")
    assert _is_api_live(lab, "node1")
    lab.run_command("heal")
    wait_until(lambda: _is_api_live(lab, "node2"), 60, "the API server is back")


def test_a_stopped_kubelet_starts_again(lab: LabDriver) -> None:
    lab.run_command("break", "kubelet", "node3")
    assert lab.ssh(lab.get_host("node3"), "systemctl is-active kubelet").strip() == "inactive"
    lab.run_command("heal")
    assert lab.ssh(lab.get_host("node3"), "systemctl is-active kubelet").strip() == "active"


def test_a_frozen_filesystem_holds_its_writers_in_state_d(lab: LabDriver) -> None:
    node = lab.get_host("node1")
    if not any(point.endswith("node1/frozen") for point in lab.state.record.mounts):
        pytest.skip("no loop devices here")
    lab.run_command("break", "fsfreeze", "node1")
    lab.ssh(node, "(dd if=/dev/zero of=/var/lib/stressor-frozen/t count=1 &) >/dev/null 2>&1")
    stuck = "ps -eo stat,args | grep -c '^D.*[s]tressor-frozen/t'"
    wait_until(lambda: lab.ssh(node, stuck).strip() == "1", 5, "the writer is stuck")
    lab.run_command("heal")
    wait_until(lambda: lab.ssh(node, stuck).strip() == "0", 5, "the writer is free")


def _measure_fsync_mean_s(lab: LabDriver, name: str, seconds: float) -> float:
    """Mean of etcd's own WAL fsync histogram over `seconds`, from two scrapes on the host."""
    read = "curl -s http://127.0.0.1:2381/metrics | grep -E ^etcd_disk_wal_fsync.*_'(sum|count)'"
    output = lab.ssh(lab.get_host(name), f"{read}; sleep {seconds:g}; {read}", seconds + 10)
    values = [float(re.split(r"\s+", line)[1]) for line in output.splitlines()]
    total_s, count = values[2] - values[0], values[3] - values[1]
    return total_s / count if count else 0.0


def test_slow_disk_delay_affects_every_etcd(lab: LabDriver) -> None:
    before_s = _measure_fsync_mean_s(lab, "node1", 3)
    lab.run_command("break", "spindle", "--ms", "40")
    slow_s = {name: _measure_fsync_mean_s(lab, name, 4) for name in ("node1", "bystander")}
    lab.run_command("heal")
    assert before_s < 0.04
    assert min(slow_s.values()) >= 0.04, slow_s
    assert json.loads(lab.run_command("status", "-o", "json").stdout)["breaks"] == []


def test_refusals_name_what_is_wrong(lab: LabDriver) -> None:
    unknown = lab.run_command("break", "cut", "node9", check=False)
    assert (unknown.returncode, "node9" in unknown.stderr) == (3, True)
    etcd_only = lab.run_command("break", "kubelet", "bystander", check=False)
    assert (etcd_only.returncode, "no kubelet" in etcd_only.stderr) == (3, True)
    assert lab.run_command("break", "spindle", check=False).returncode == 3


@pytest.mark.parametrize("component", ["etcd", "apiserver", "kubelet", "containerd"])
def test_frozen_component_is_suspended_until_healed(lab: LabDriver, component: str) -> None:
    name = {"apiserver": "kube-apiserver"}.get(component, component)
    node = lab.get_host("node3")
    states = f"ps -o stat= -C {name}"
    lab.run_command("break", component, "node3", "--frozen")
    frozen = lab.ssh(node, states).split()
    assert {state[0] for state in frozen} == {"T"}, frozen
    output = lab.run_command("status", check=False).stdout
    assert f"injected fault: {component} node3 (frozen)" in output
    lab.run_command("heal")
    thawed = lab.ssh(node, states).split()
    assert thawed, "gone"
    assert "T" not in {state[0] for state in thawed}, thawed


def test_killed_member_stays_down_until_healed(lab: LabDriver) -> None:
    node = lab.get_host("node2")
    count = "pgrep -cx etcd || true"
    lab.run_command("break", "etcd", "node2")
    assert lab.ssh(node, count).strip() == "0"
    lab.run_command("heal")
    wait_until(lambda: lab.ssh(node, count).strip() == "1", 60, "the member is back")


def test_containers_keep_running_without_containerd(lab: LabDriver) -> None:
    node = lab.get_host("node3")
    lab.run_command("break", "containerd", "node3")
    assert lab.ssh(node, "systemctl is-active containerd || true").strip() == "inactive"
    assert lab.ssh(node, "pgrep -cx etcd").strip() == "1"
    lab.run_command("heal")
    assert lab.ssh(node, "systemctl is-active containerd").strip() == "active"


def test_frozen_option_applies_only_to_components(lab: LabDriver) -> None:
    cut = lab.run_command("break", "cut", "node2", "--frozen", check=False)
    assert (cut.returncode, "--frozen applies to" in cut.stderr) == (3, True)
