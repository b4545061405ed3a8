"""Parsing of what a host reports about its etcd: proxies, k3s paths, peers, alarms and logs."""

import json
import subprocess

import pytest

from stressor.safety.etcd.model.readings import Alarm, Distro, KeyValueHash, MemberStatus, PeerLink
from stressor.safety.etcd.probes import ansible
from stressor.safety.etcd.probes import api as probes_api
from stressor.safety.etcd.probes import host as probes_host
from stressor.safety.etcd.probes.flags import parse_etcd_config
from stressor.safety.etcd.probes.scripts import build_data_dir_command, build_log_command
from tests.support.paths import FIXTURE_DIR

METRICS = (FIXTURE_DIR / "member" / "metrics.txt").read_text()
K3S_UNIT = ("unit=Id=k3s.service", "unit=LoadState=loaded", "unit=NRestarts=9", "asked=yes")


def make_frame(name, *lines):
    return "\n".join(("", f"stressor-facts {name}", *lines, f"end {name}", ""))


def make_scan(*processes, extra=()):
    """Build the output of process_scan.sh and cmdlines.sh. A process is (pid, executable, argv)."""
    scan_lines, cmdline_lines = ["user=root", *extra], []
    for pid, executable, argv in processes:
        scan_lines += [f"etcd={pid} {executable}", f"stat:{pid}={pid} (etcd) S{' 1' * 21}"]
        cmdline_lines += [f"argv:{pid}={word}" for word in argv]
        cmdline_lines.append(f"env:{pid}=ETCD_DATA_DIR=/var/lib/etcd" if "etcd" in executable else "")
    return make_frame("process_scan", *scan_lines, "looked=yes") + make_frame("cmdlines", *cmdline_lines)


def run_script(argv):
    return subprocess.run(argv, capture_output=True, text=True, timeout=30, check=True).stdout


@pytest.mark.parametrize("arguments", [("grpc-proxy", "start"), ("gateway", "start"), ("--proxy=on",)])
def test_proxy_is_not_a_member(arguments):
    etcd = (10, "/usr/bin/etcd", ("etcd", "--name=gateway"))
    proxy = (11, "/usr/bin/etcd", ("etcd", *arguments))
    for running, pids in (((etcd, proxy), [10]), ((proxy,), [])):
        facts = ansible.parse_playbook_member("n1", {"look": make_scan(*running)}, (), "/var/lib/etcd")
        assert [process.pid for process in facts.processes] == pids


@pytest.mark.parametrize(
    ("executable", "data_dir"),
    [
        ("/srv/k/data/ab12/bin/k3s", None),
        ("/srv/k/data/ab12/bin/k3s", "/srv/k/server/db/etcd"),
        ("/var/lib/rancher/k3s/data/ab12/bin/k3s", "/srv/k/server/db/etcd/"),
    ],
)
def test_k3s_with_a_custom_data_dir_is_identified(executable, data_dir):
    texts = {"look": make_scan((10, executable, ("k3s server",)))}
    command = ansible.build_query_command(ansible.PlaybookQuery.CONFIG, texts, data_dir, "")
    assert "/srv/k/server/db/etcd/config" in command
    texts["config"] = make_frame("read_files", "1=data-dir: /srv/k/server/db/etcd", "1=name: n1-ab")
    assert ansible.parse_playbook_member("n1", texts, (), data_dir).member_name == "n1-ab"


def test_stopped_k3s_with_a_custom_data_dir_has_its_unit_and_restart_count():
    texts = {"look": make_scan() + make_frame("installation", *K3S_UNIT)}
    facts = ansible.parse_playbook_member("n1", texts, (), "/srv/k/server/db/etcd")
    assert (facts.distro, facts.unit, facts.restarts) == (Distro.K3S, "k3s.service", 9)


def test_lock_holder_is_named():
    lock = ("lock=1: FLOCK  ADVISORY  WRITE 4471 08:04:5001 0 EOF", "holder=4471 backup agent")
    place = make_frame("data_dir", "folder=/d", "db=2052:5001")
    facts = ansible.parse_playbook_member("n1", {"look": make_scan(extra=lock), "member": place}, (), "/d")
    assert (facts.lock_owner, facts.lock_owner_name) == (4471, "backup agent")


def test_empty_or_missing_data_dir_has_no_db_and_a_hung_one_is_unknown(tmp_path):
    for directory in (tmp_path, tmp_path / "missing"):
        assert probes_host.parse_data_dir_info(run_script(build_data_dir_command(str(directory), ""))).has_db is False
    assert probes_host.parse_data_dir_info(make_frame("data_dir", "folder=/d", "db=")).has_db is None


def test_fatal_line_is_kept_behind_a_long_stack_trace(tmp_path):
    fatal = {"level": "fatal", "msg": "cannot start", "error": "boom", "stacktrace": "x" * 900}
    log = tmp_path / "0.log"
    log.write_text(json.dumps(fatal, separators=(",", ":")) + "\n" + "goroutine 1\n" * 200)
    output = run_script(build_log_command(str(log), ""))
    stopped = probes_host.parse_log_tail(output, since_unix_s=None, now_unix_s=None)
    running = probes_host.parse_log_tail(output, since_unix_s=1.0, now_unix_s=None)
    assert stopped.lines[0] == "fatal: cannot start error=boom"
    assert set(running.lines) == {"goroutine 1"}


def test_peer_links_are_read_from_the_metrics():
    peers = (
        'etcd_network_active_peers{Local="a",Remote="b"} 1\n'
        'etcd_network_active_peers{Local="a",Remote="c"} 0\n'
        'etcd_network_peer_sent_failures_total{To="c"} 17\n'
    )
    scrape = probes_api.parse_counters((METRICS + peers).encode(), at_s=0.0)
    assert scrape.peers == (PeerLink("11", True), PeerLink("12", False, 17))


@pytest.mark.parametrize(
    ("error", "alarm"),
    [
        ("memberID:7 alarm:NOSPACE ", ("7", Alarm.NOSPACE)),
        ("memberID:7  alarm:NOSPACE", ("7", Alarm.NOSPACE)),
        ("alarm:CORRUPT", ("0", Alarm.CORRUPT)),
    ],
)
def test_alarm_is_read_in_every_spelling(error, alarm):
    assert probes_api.parse_alarms(MemberStatus("1", "7", "7", 1, 1, 1, "3.7.1", errors=(error,))) == (alarm,)


def test_hash_from_etcd_3_5_is_of_the_requested_revision():
    response = b'{"header": {"revision": "95"}, "hash": 123, "compact_revision": "40"}'
    assert probes_api.parse_hash(response, 90) == KeyValueHash(90, 123, 40)
    assert probes_api.parse_hash(b'{"message": "required revision has been compacted"}', 90) is None


@pytest.mark.parametrize("directory", ["", "missing"])
@pytest.mark.parametrize(
    "stat", ["kill -KILL $$", "echo 'stat: Permission denied' >&2; exit 1"], ids=["slow", "denied"]
)
def test_i11_db_that_cannot_be_examined_is_not_missing(tmp_path, stat, directory):
    (tmp_path / "stat").write_text(f"#!/bin/sh\n{stat}\n")
    (tmp_path / "stat").chmod(0o755)
    # The script sets its own PATH, so the failing stat is called by its full path.
    argv = build_data_dir_command(str(tmp_path / directory), "")
    argv = [word.replace(" stat -L ", f" {tmp_path}/stat -L ") for word in argv]
    place = probes_host.parse_data_dir_info(run_script(argv))
    assert place is None or place.has_db is None


def test_comment_after_a_config_value_is_ignored():
    flags = parse_etcd_config(
        "election-timeout: 5000 # slow disks\n"
        "name: 'a #1' # quoted\n"
        "data-dir: /srv/etcd#1\n"
        "peer-transport-security: # TLS\n"
        "  cert-file: /peer.crt\n"
    )
    assert flags.values == {
        "election-timeout": "5000",
        "name": "a #1",
        "data-dir": "/srv/etcd#1",
        "peer-cert-file": "/peer.crt",
    }


@pytest.mark.parametrize("text", ['{"name": "n1"', '{"a":' * 100_000], ids=["cut", "deep"])
def test_unparsable_config_is_unknown_and_has_no_defaults(text):
    flags = parse_etcd_config(text)
    assert (flags.election_timeout_s, flags.has_initial_corrupt_check()) == (None, None)


@pytest.mark.parametrize("url", ["https://[fd00::1:2379", "https://10.0.0.1:23799x"])
def test_mistyped_url_in_the_manifest_of_a_stopped_member_is_ignored(url):
    flags = (f"flag=--listen-{kind}-urls={url}" for kind in ("client", "peer", "metrics"))
    site = make_frame("installation", "manifest=/etc/kubernetes/manifests/etcd.yaml", *flags, "asked=yes")
    assert ansible.parse_playbook_member("n1", {"look": make_scan() + site}, (), "/d").processes == ()
