"""Parsing of etcd flags, gateway responses, metrics and logs."""

import json

import pytest

from stressor.safety.etcd.model.readings import Alarm, Distro, KeyValueHash
from stressor.safety.etcd.probes import api as probes_api
from stressor.safety.etcd.probes import host as probes_host
from stressor.safety.etcd.probes.discovery import EtcdInstallation, SystemdUnit, choose_url, detect_distro, find_gateway
from stressor.safety.etcd.probes.flags import EtcdFlags, parse_etcd_args, parse_etcd_config
from tests.support.paths import FIXTURE_DIR

FOLDER = FIXTURE_DIR / "member"


def read_fixture(name: str) -> bytes:
    return (FOLDER / name).read_bytes()


def build_status(**changes: object) -> bytes:
    return json.dumps(json.loads(read_fixture("status.json")) | changes).encode()


def test_all_flag_syntaxes_are_parsed() -> None:
    flags = parse_etcd_args(["etcd", "--name", "n1", "-data-dir=/d", "--client-cert-auth", "--debug=false"])
    assert dict(flags.values) == {"name": "n1", "data-dir": "/d", "client-cert-auth": "true", "debug": "false"}


def test_flag_overrides_environment_variable() -> None:
    flags = parse_etcd_args(["etcd", "--name=flag"], ["ETCD_NAME=env", "ETCD_DATA_DIR='/d'"])
    assert (flags.get("name"), flags.get("data-dir")) == ("flag", "/d")


def test_config_file_separates_client_and_peer_certificates() -> None:
    flags = parse_etcd_config(read_fixture("config-rke2.yaml").decode())
    assert flags.get("cert-file").endswith("/server-client.crt")
    assert flags.get("peer-cert-file").endswith("/peer-server-client.crt")
    assert (flags.election_timeout_s, flags.heartbeat_s) == (5.0, 0.5)


def test_json_config_file_is_parsed() -> None:
    text = json.dumps({"name": "n", "election-timeout": 5000, "peer-transport-security": {"cert-file": "/p"}})
    flags = parse_etcd_config(text)
    assert (flags.election_timeout_s, flags.get("peer-cert-file")) == (5.0, "/p")


def test_unknown_flags_have_no_defaults() -> None:
    none, some = EtcdFlags(), EtcdFlags({"name": "n"})
    assert (none.election_timeout_s, none.has_initial_corrupt_check()) == (None, None)
    assert (some.election_timeout_s, some.has_initial_corrupt_check()) == (1.0, False)


def test_http_client_url_is_preferred_on_rke2() -> None:
    flags = parse_etcd_config(read_fixture("config-rke2.yaml").decode())
    url = choose_url(flags, "listen-client-http-urls", "listen-client-urls")
    assert url is not None
    assert url.port == 2382


def test_loopback_address_is_preferred() -> None:
    flags = EtcdFlags({"listen-client-urls": "https://192.0.2.1:2379,https://127.0.0.1:2379"})
    url = choose_url(flags, "listen-client-urls")
    assert url is not None
    assert url.hostname == "127.0.0.1"
    six = EtcdFlags({"listen-client-urls": "https://[2001:db8::1]:2379"})
    assert getattr(choose_url(six, "listen-client-urls"), "hostname", "") == "2001:db8::1"


@pytest.mark.parametrize(
    ("urls", "there"),
    [
        ("https://0.0.0.0:2379", "127.0.0.1:2379"),
        ("https://[::]:2379", "127.0.0.1:2379"),
        ("https://192.0.2.1:2379,https://127.0.0.1:2479", "127.0.0.1:2479"),
        ("https://192.0.2.1:2379", "192.0.2.1:2379"),
        ("https://[2001:db8::1]:2379", "[2001:db8::1]:2379"),
        ("https://[2001:db8::1]:2379,https://192.0.2.1:2379", "[2001:db8::1]:2379"),
    ],
)
def test_gateway_address_follows_the_listen_urls(urls: str, there: str) -> None:
    assert str(find_gateway(EtcdFlags({"listen-client-urls": urls}))) == there


def test_rke2_gateway_uses_a_separate_port() -> None:
    assert str(find_gateway(parse_etcd_config(read_fixture("config-rke2.yaml").decode()))) == "127.0.0.1:2382"
    assert find_gateway(EtcdFlags()) is None


def test_status_and_member_list_are_parsed() -> None:
    parsed = probes_api.parse_status(read_fixture("status.json"))
    assert parsed is not None
    assert (parsed.version, parsed.revision, parsed.errors) == ("3.6.16", 1, ())
    assert parsed.leader is not None
    assert probes_api.parse_alarms(parsed) == ()
    rows = probes_api.parse_member_list(read_fixture("member-list.json"))
    assert rows is not None
    assert sorted(row.name for row in rows) == ["n1", "n2", "n3"]


def test_alarms_and_no_leader_are_in_the_status() -> None:
    errors = ["etcdserver: no leader", "memberID:1584805000031171858 alarm:NOSPACE "]
    data = json.loads(build_status(errors=errors))
    del data["leader"]
    parsed = probes_api.parse_status(json.dumps(data).encode())
    assert parsed is not None
    assert parsed.leader is None
    assert probes_api.parse_alarms(parsed) == (("1584805000031171858", Alarm.NOSPACE),)


def test_alarms_are_unknown_before_etcd_3_4() -> None:
    parsed = probes_api.parse_status(build_status(version="3.3.27"))
    assert parsed is not None
    assert probes_api.parse_alarms(parsed) is None


@pytest.mark.parametrize("answer", [b"", b"ok", b"[]", b'{"message": "no"}'])
def test_invalid_response_parses_to_none(answer: bytes) -> None:
    assert probes_api.parse_status(answer) is None
    assert probes_api.parse_member_list(answer) is None
    assert probes_api.parse_hash(answer) is None


def test_a_hash_names_its_revision() -> None:
    assert probes_api.parse_hash(read_fixture("hashkv.json")) == KeyValueHash(1, 1084519789, -1)
    assert probes_api.parse_hash(b'{"hash": 5}') is None


def test_counters_are_parsed_from_real_metrics() -> None:
    parsed = probes_api.parse_counters(read_fixture("metrics.txt"), at_s=3.0)
    assert parsed is not None
    assert (parsed.at_s, parsed.applied_index, parsed.has_leader) == (3.0, 8, True)
    assert parsed.fsync_count
    assert parsed.quota_bytes == 2**31


def test_metrics_of_another_program_parse_to_none() -> None:
    assert probes_api.parse_counters(b"process_start_time_seconds 1\n", at_s=0.0) is None
    assert probes_api.parse_counters(b"<html>", at_s=0.0) is None


def parse_recorded_log(since: float | None = None, now: float | None = None) -> tuple[str, ...]:
    parsed = probes_host.parse_log_tail(read_fixture("log.txt").decode(), since_unix_s=since, now_unix_s=now)
    assert parsed is not None
    return parsed.lines


AT = 1797502115.0
"""The time of the first recorded line."""


def test_old_log_lines_are_dropped() -> None:
    assert parse_recorded_log()[1] == "10:08:36 notifying init daemon"
    assert len(parse_recorded_log()) == len(parse_recorded_log(now=AT + 800.0)) == 8
    assert parse_recorded_log(now=AT + 1000.0) == ()
    assert len(parse_recorded_log(since=AT + 1.0)) == 7


def test_restarts_are_in_the_name_of_a_containers_log() -> None:
    text = (
        "stressor-facts log\nsource=/var/log/pods/kube-system_etcd-a_1/etcd/12.log\n"
        "log=2026-12-17T11:00:00.1+02:00 stderr F panic: tocommit(107) is out of range\nend log\n"
    )
    parsed = probes_host.parse_log_tail(text, since_unix_s=None, now_unix_s=None)
    assert parsed == probes_host.LogTail(("panic: tocommit(107) is out of range",), 12)


def test_missing_log_is_unknown_instead_of_empty() -> None:
    assert probes_host.parse_log_tail("stressor-facts log\nend log\n", since_unix_s=0, now_unix_s=0) is None


def test_data_dir_info_is_parsed() -> None:
    parsed = probes_host.parse_data_dir_info(read_fixture("data-dir.txt").decode())
    assert parsed is not None
    assert parsed.db is not None
    assert (parsed.storage.device, parsed.storage.free_inodes) == ("tmpfs", 3085399)
    assert probes_host.parse_data_dir_info("stressor-facts data_dir\ndb=\nend data_dir\n") is None


@pytest.mark.parametrize(
    ("data_dir", "expected"),
    [("/var/lib/rancher/rke2/server/db/etcd", Distro.RKE2), ("/srv/k3s/server/db/etcd", Distro.K3S)],
)
def test_data_dir_decides_for_a_stopped_member_with_k3s_and_rke2_units(data_dir: str, expected: Distro) -> None:
    units = {name: SystemdUnit(name, "inactive") for name in ("k3s.service", "rke2-server.service")}
    assert detect_distro(EtcdInstallation(units=units), None, data_dir)[0] is expected
