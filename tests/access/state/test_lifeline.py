"""The lifeline file round-trips everything that an abort needs, and damage is reported."""

import fcntl
import json
import stat
from dataclasses import fields, replace
from pathlib import Path

import pytest

from stressor.access.state import lifeline
from stressor.access.state.lifeline import DrillEntry, Lifeline, RunEntry, VerifiedMechanism
from stressor.base.common.discovered import strip_discovered
from stressor.base.errors import ConfigError
from stressor.base.model.hosts import Host, Role, Route, Transport
from stressor.safety.cluster.host_merge import list_logins
from stressor.safety.cluster.lifeline_update import publish_lifeline

FULL_ROUTE = Route(
    "10.0.0.1",
    2222,
    "ops",
    "/keys/id",
    "ssh-ed25519 AAAA",
    "/keys/known",
    (Route("192.0.2.1", 23, "jump", jumps=(Route("fd00::1"),)),),
    name="node1.example",
    host_key_alias="node1",
    extra_key_paths=("/keys/second",),
    extra_known_hosts_paths=("/etc/ssh/ssh_known_hosts",),
    certificate_paths=("/keys/id-cert.pub",),
    agent_socket="/run/agent.1",
    proxy_command=("tunnel", "node1.example", "2222"),
    is_agent_optional=True,
)
FULL_HOST = Host(
    "node1",
    (FULL_ROUTE, Route("10.9.0.1")),
    frozenset({Role.CONTROL_PLANE, Role.WORKER}),
    become=True,
    transport=Transport.OPENSSH,
    etcd_metrics_url="http://127.0.0.1:2381/metrics",
    etcd_data_dir="/var/lib/etcd",
    scratch_dir="/scratch",
    apiserver_url="https://10.0.0.1:6443",
    fence=("openstack", "server", "stop", "node1"),
    fence_check=("openstack", "server", "show", "node1"),
    hypervisor="rack1-7",
    ceph_pools=("vms", "images"),
    ceph_secondary_pools=("templates",),
    openstack_server="0a1b2c3d",
    openstack_cloud="staging",
    protected=True,
    no_etcd_reason="a worker",
    etcd_ca_file="/pki/ca.crt",
    etcd_cert_file="/pki/client.crt",
    etcd_key_file="/pki/client.key",
    election_timeout_s=5.0,
    lacks_tls_client=True,
    discovered_fields=("election_timeout_s",),
    internal_ip="10.0.1.1",
)
ENTRY = RunEntry(
    "7f3a",
    1e9,
    1e9 + 60,
    "/s/j.jsonl",
    "stressor-7f3a",
    "/k",
    ("node1",),
    1e9 + 70,
    "admin",
    beat_timeout_s=7.0,
    control_path="/s/control.sock",
    resume_command="stressor run soak --resume 7f3a",
)
LIVE = replace(ENTRY, run="8000", closed_unix_s=None, kubeconfig_path=None)
TIMER = VerifiedMechanism("timer", 1e9, lifeline.compute_access_digest(FULL_HOST))
DRILL = DrillEntry("node1", 1e9, ("cold", "guard"), lifeline.compute_access_digest(FULL_HOST), (TIMER,))
FULL = Lifeline("lab", 1e9, (FULL_HOST, Host("plain", (Route("10.0.0.2"),))), (ENTRY, LIVE), (DRILL,), "uid")


def test_every_field_round_trips(tmp_path: Path) -> None:
    for record in (FULL, FULL_HOST, FULL_ROUTE, ENTRY, DRILL):
        assert all(getattr(record, field.name) for field in fields(record))
    path = lifeline.write_lifeline(tmp_path, FULL)
    assert path == tmp_path / "lifeline" / "lab.json"
    assert lifeline.read_lifeline(path) == FULL
    assert FULL.open_runs == (LIVE,)


@pytest.mark.parametrize(
    "route",
    [
        Route("10.0.0.1", key_path="/k", jumps=(Route("10.0.0.2"),)),
        Route("10.0.0.1", jumps=(Route("10.0.0.2", agent_socket="/a"),)),
        Route("node1.example", jumps=(Route("10.0.0.2"),)),
        Route("10.0.0.1", jumps=(Route("10.0.0.2"), Route("inner.example"))),
        Route("i-0abc", proxy_command=("tunnel", "i-0abc")),
    ],
)
def test_every_route_is_written_in_schema_2(tmp_path: Path, route: Route) -> None:
    stored = Lifeline("lab", 1.0, (Host("node1", (route,)),))
    path = lifeline.write_lifeline(tmp_path, stored)
    assert json.loads(path.read_text())["schema"] == 2
    assert lifeline.read_lifeline(path) == stored


def test_access_digest_ignores_only_the_path_of_the_agent() -> None:
    def compute_digest(agent: str | None) -> str:
        route = Route("10.0.0.1", agent_socket=agent, jumps=(Route("10.0.0.2", agent_socket=agent),))
        return lifeline.compute_access_digest(Host("node1", (route,)))

    assert compute_digest("/run/agent.1") == compute_digest("/run/agent.2") != compute_digest(None)
    assert compute_digest(None) == "82a73c564030f2d4"  # As the first release computed it.


def test_write_sets_mode_0600_and_leaves_no_temporary_file(tmp_path: Path) -> None:
    path = lifeline.write_lifeline(tmp_path, FULL)
    path.chmod(0o644)
    assert lifeline.check_file_permissions(path) == "is open to others: chmod 600 it"
    lifeline.write_lifeline(tmp_path, FULL)
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert lifeline.check_file_permissions(path) is None
    assert [entry.name for entry in path.parent.iterdir()] == ["lab.json"]


def test_permission_check_uses_owner_and_mode(tmp_path: Path) -> None:
    assert lifeline.find_permission_problem(0, 0o100600, 1000) is None
    assert lifeline.find_permission_problem(1000, 0o100600, 1000) is None
    for mode in (0o100640, 0o100602, 0o100606):
        assert lifeline.find_permission_problem(1000, mode, 1000) == "is open to others: chmod 600 it"
    assert lifeline.find_permission_problem(1001, 0o100600, 1000) == "is owned by another user (uid 1001)"
    assert lifeline.check_file_permissions(tmp_path / "none.json") is None
    looped = tmp_path / "looped.json"
    looped.symlink_to(looped)
    assert lifeline.check_file_permissions(looped) == ("cannot be checked: Too many levels of symbolic links")


def test_runs_are_recorded_replaced_closed_and_bounded(tmp_path: Path) -> None:
    path = publish_lifeline(tmp_path, "lab", FULL.hosts, 1.0).path
    for n in range(25):
        lifeline.record_run(tmp_path, "lab", replace(LIVE, run=f"r{n}"))
    lifeline.record_run(tmp_path, "lab", replace(LIVE, run="r24", namespace="again"))
    lifeline.close_run(tmp_path, "lab", "r23", 9.0)
    lifeline.close_run(tmp_path, "lab", "unheard", 9.0)
    runs = lifeline.read_lifeline(path).runs
    assert [run.run for run in runs] == [f"r{n}" for n in range(5, 25)]
    assert runs[-1].namespace == "again"
    assert [run.closed_unix_s for run in runs[-3:]] == [None, 9.0, None]


def test_a_new_preflight_keeps_the_runs(tmp_path: Path) -> None:
    lifeline.write_lifeline(tmp_path, FULL)
    path = publish_lifeline(tmp_path, "lab", FULL.hosts[:1], 2e9, list_logins(FULL_HOST)).path
    assert lifeline.read_lifeline(path) == Lifeline(
        "lab", 2e9, (strip_discovered(FULL_HOST),), FULL.runs, (DRILL,), "uid"
    )


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ('"schema": 2', '"schema": 3'),
        ('"agent_socket": "/run/agent.1"', '"agent_socket": 1'),
        ('"proxy_command": [', '"proxy_command": "tunnel", "rest": ['),
        ('"hosts": [', '"host": ['),
        ('"address": "10.0.0.2"', '"address": "node1.example"'),
        ('"address": "fd00::1"', '"address": "jump.example"'),
        ('"port": 2222', '"port": "ssh"'),
        ('"user": "root"', '"user": 0'),
        ('"run": "8000",', '"run": 8000,'),
        ('"openssh"', '"telnet"'),
        ('"worker"', '"king"'),
        ('"run": "8000",', ""),
        ("{", ""),
    ],
)
def test_damaged_file_raises_with_remedy(tmp_path: Path, old: str, new: str) -> None:
    path = lifeline.write_lifeline(tmp_path, FULL)
    assert old in path.read_text()
    path.write_text(path.read_text().replace(old, new, 1))
    with pytest.raises(ConfigError, match=r"lab\.json: damaged .*abort --host IP") as caught:
        lifeline.read_lifeline(path)
    assert len(caught.value.problems) == 1
    with pytest.raises(ConfigError, match="damaged"):
        publish_lifeline(tmp_path, "lab", FULL.hosts, 1.0)


def test_invalid_times_of_closed_run_are_tolerated(tmp_path: Path) -> None:
    path = lifeline.write_lifeline(tmp_path, FULL)
    data = json.loads(path.read_text())
    data["runs"][0] |= {"deadline_unix_s": None, "closed_unix_s": 9.0}
    path.write_text(json.dumps(data))
    assert lifeline.read_lifeline(path).hosts == FULL.hosts


def test_unknown_fields_are_ignored(tmp_path: Path) -> None:
    path = lifeline.write_lifeline(tmp_path, FULL)
    data = json.loads(path.read_text())
    data["fence"] = data["hosts"][0]["distro"] = data["runs"][0]["drill"] = "new"
    path.write_text(json.dumps(data))
    assert lifeline.read_lifeline(path) == FULL


def test_dns_names_and_invalid_cluster_names_are_rejected(tmp_path: Path) -> None:
    named = replace(FULL, hosts=(Host("n", (Route("n.example"),)),))
    with pytest.raises(ConfigError, match=r"`n\.example` is not an IP address"):
        lifeline.write_lifeline(tmp_path, named)
    for cluster in ("../x", "", "A", "a/b", ".a"):
        with pytest.raises(ConfigError, match="not a valid cluster name"):
            lifeline.get_lifeline_path(tmp_path, cluster)


def test_missing_file_raises(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="cannot be read: No such file"):
        lifeline.read_lifeline(lifeline.get_lifeline_path(tmp_path, "lab"))
    assert lifeline.list_known_clusters(tmp_path) == ()
    lifeline.write_lifeline(tmp_path, FULL)
    lifeline.write_lifeline(tmp_path, replace(FULL, cluster="a.b"))
    assert lifeline.list_known_clusters(tmp_path) == ("a.b", "lab")


def test_readers_never_wait_for_a_writer(tmp_path: Path) -> None:
    path = lifeline.write_lifeline(tmp_path, FULL)
    with path.with_suffix(".lock").open("w") as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        assert lifeline.read_lifeline(path) == FULL


def test_state_dir_prefers_stressor_state_then_xdg_then_home() -> None:
    env = {"STRESSOR_STATE": "/own", "XDG_STATE_HOME": "/xdg", "HOME": "/home/o"}
    assert lifeline.get_state_dir(env) == Path("/own")
    assert lifeline.get_state_dir({**env, "STRESSOR_STATE": ""}) == Path("/xdg/stressor")
    relative = {"XDG_STATE_HOME": "xdg", "HOME": "/home/o"}
    assert lifeline.get_state_dir(relative) == Path("/home/o/.local/state/stressor")


def test_journal_path_is_in_run_directory() -> None:
    assert lifeline.get_journal_path(Path("/s"), "7f3a") == Path("/s/runs/7f3a/journal.jsonl")


def test_hosts_of_an_open_run_outlive_a_plan_without_them(tmp_path: Path) -> None:
    lifeline.write_lifeline(tmp_path, FULL)
    other = Host("node9", (Route("10.0.0.9"),))
    path = publish_lifeline(tmp_path, "lab", (other,), 2e9, list_logins(other)).path
    assert [host.name for host in lifeline.read_lifeline(path).hosts] == ["node9", "node1"]


def test_drills_survive_later_writes(tmp_path: Path) -> None:
    plain = Host("plain", (Route("10.0.0.2"),))
    path = publish_lifeline(tmp_path, "lab", (FULL_HOST, plain), 1.0).path
    other = replace(DRILL, host="plain")
    lifeline.record_drills(tmp_path, "lab", (DRILL, other))
    lifeline.record_run(tmp_path, "lab", LIVE)
    again = replace(DRILL, at_unix_s=2e9)
    lifeline.record_drills(tmp_path, "lab", (again,))
    assert set(lifeline.read_lifeline(path).drills) == {again, other}
    publish_lifeline(tmp_path, "lab", (plain,), 3.0)
    assert set(lifeline.read_lifeline(path).drills) == {again, other}


def test_access_digest_changes_with_login_settings() -> None:
    seen = {
        lifeline.compute_access_digest(host)
        for host in (
            FULL_HOST,
            replace(FULL_HOST, become=False),
            replace(FULL_HOST, transport=Transport.PARAMIKO),
            replace(FULL_HOST, routes=FULL_HOST.routes[:1]),
            replace(FULL_HOST, routes=(replace(FULL_ROUTE, host_key="ssh-ed25519 BBBB"),)),
        )
    }
    assert len(seen) == 5
    assert lifeline.compute_access_digest(replace(FULL_HOST, hypervisor="x")) in seen
