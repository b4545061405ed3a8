"""Parsing of etcd flags, gateway responses, metrics and logs."""

import json
from pathlib import Path

import pytest

from stressor.core.member import Alarm, Hash
from stressor.probes import counters, etcd_api, papers
from stressor.probes.etcd_flags import EtcdFlags, of_file, of_words
from stressor.probes.identity import best_url, gateway

FOLDER = Path(__file__).parent / "fixtures" / "member"


def body(name: str) -> bytes:
    return (FOLDER / name).read_bytes()


def status_with(**changes: object) -> bytes:
    return json.dumps(json.loads(body("status.json")) | changes).encode()


def test_flags_in_each_way_to_write_them() -> None:
    flags = of_words(["etcd", "--name", "n1", "-data-dir=/d", "--client-cert-auth", "--debug=false"])
    assert dict(flags.values) == {
        "name": "n1",
        "data-dir": "/d",
        "client-cert-auth": "true",
        "debug": "false",
    }


def test_a_flag_beats_a_variable() -> None:
    flags = of_words(["etcd", "--name=flag"], ["ETCD_NAME=env", "ETCD_DATA_DIR='/d'"])
    assert (flags.get("name"), flags.get("data-dir")) == ("flag", "/d")


def test_a_configuration_file_tells_both_certificates_apart() -> None:
    flags = of_file(body("config-rke2.yaml").decode())
    assert flags.get("cert-file").endswith("/server-client.crt")
    assert flags.get("peer-cert-file").endswith("/peer-server-client.crt")
    assert (flags.election_timeout_s, flags.heartbeat_s) == (5.0, 0.5)


def test_the_same_file_as_json() -> None:
    text = json.dumps({"name": "n", "election-timeout": 5000, "peer-transport-security": {"cert-file": "/p"}})
    flags = of_file(text)
    assert (flags.election_timeout_s, flags.get("peer-cert-file")) == (5.0, "/p")


def test_what_is_not_known_has_no_defaults() -> None:
    none, some = EtcdFlags(), EtcdFlags({"name": "n"})
    assert (none.election_timeout_s, none.initial_corrupt_check) == (None, None)
    assert (some.election_timeout_s, some.initial_corrupt_check) == (1.0, False)


def test_rke2_has_its_gateway_on_a_port_of_its_own() -> None:
    flags = of_file(body("config-rke2.yaml").decode())
    url = best_url(flags, "listen-client-http-urls", "listen-client-urls")
    assert url is not None
    assert url.port == 2382


def test_of_several_addresses_loopback_is_the_best() -> None:
    flags = EtcdFlags({"listen-client-urls": "https://192.0.2.1:2379,https://127.0.0.1:2379"})
    url = best_url(flags, "listen-client-urls")
    assert url is not None
    assert url.hostname == "127.0.0.1"
    six = EtcdFlags({"listen-client-urls": "https://[2001:db8::1]:2379"})
    assert getattr(best_url(six, "listen-client-urls"), "hostname", "") == "2001:db8::1"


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
def test_the_gateway_is_asked_where_it_listens(urls: str, there: str) -> None:
    assert str(gateway(EtcdFlags({"listen-client-urls": urls}))) == there


def test_the_gateway_of_rke2_is_on_its_own_port() -> None:
    assert str(gateway(of_file(body("config-rke2.yaml").decode()))) == "127.0.0.1:2382"
    assert gateway(EtcdFlags()) is None


def test_status_and_members() -> None:
    found = etcd_api.status(body("status.json"))
    assert found is not None
    assert (found.version, found.revision, found.errors) == ("3.6.16", 1, ())
    assert found.leader is not None
    assert etcd_api.alarms(found) == ()
    rows = etcd_api.members(body("member-list.json"))
    assert rows is not None
    assert sorted(row.name for row in rows) == ["n1", "n2", "n3"]


def test_alarms_and_no_leader_are_in_the_status() -> None:
    errors = ["etcdserver: no leader", "memberID:1584805000031171858 alarm:NOSPACE "]
    data = json.loads(status_with(errors=errors))
    del data["leader"]
    found = etcd_api.status(json.dumps(data).encode())
    assert found is not None
    assert found.leader is None
    assert etcd_api.alarms(found) == (("1584805000031171858", Alarm.NOSPACE),)


def test_a_member_that_is_too_old_tells_no_alarms() -> None:
    found = etcd_api.status(status_with(version="3.3.27"))
    assert found is not None
    assert etcd_api.alarms(found) is None


@pytest.mark.parametrize("answer", [b"", b"ok", b"[]", b'{"message": "no"}'])
def test_other_answers_are_no_status(answer: bytes) -> None:
    assert etcd_api.status(answer) is None
    assert etcd_api.members(answer) is None
    assert etcd_api.hash_of(answer) is None


def test_a_hash_names_its_revision() -> None:
    assert etcd_api.hash_of(body("hashkv.json")) == Hash(1, 1084519789, -1)
    assert etcd_api.hash_of(b'{"hash": 5}') is None


def test_counters_of_a_real_page() -> None:
    found = counters.parse(body("metrics.txt"), at_s=3.0)
    assert found is not None
    assert (found.at_s, found.applied_index, found.has_leader) == (3.0, 8, True)
    assert found.fsync_count
    assert found.quota_bytes == 2**31


def test_a_page_that_is_not_etcds_counts_nothing() -> None:
    assert counters.parse(b"process_start_time_seconds 1\n", at_s=0.0) is None
    assert counters.parse(b"<html>", at_s=0.0) is None


def log(since: float | None = None, now: float | None = None) -> tuple[str, ...]:
    found = papers.parse_log(body("log.txt").decode(), since_unix_s=since, now_unix_s=now)
    assert found is not None
    return found.lines


AT = 1797502115.0
"""The time of the first recorded line."""


def test_old_lines_of_a_log_are_of_another_time() -> None:
    assert log()[1] == "10:08:36 notifying init daemon"
    assert len(log()) == len(log(now=AT + 800.0)) == 8
    assert log(now=AT + 1000.0) == ()
    assert len(log(since=AT + 1.0)) == 7


def test_restarts_are_in_the_name_of_a_containers_log() -> None:
    text = (
        "stressor-facts log\nsource=/var/log/pods/kube-system_etcd-a_1/etcd/12.log\n"
        "log=2026-12-17T11:00:00.1+02:00 stderr F panic: tocommit(107) is out of range\nend log\n"
    )
    found = papers.parse_log(text, since_unix_s=None, now_unix_s=None)
    assert found == papers.Log(("panic: tocommit(107) is out of range",), 12)


def test_no_log_is_unknown_and_not_quiet() -> None:
    assert papers.parse_log("stressor-facts log\nend log\n", since_unix_s=0, now_unix_s=0) is None


def test_the_place_of_the_data() -> None:
    found = papers.parse_place(body("place.txt").decode())
    assert found is not None
    assert found.db is not None
    assert (found.storage.device, found.storage.free_inodes) == ("tmpfs", 3085399)
    assert papers.parse_place("stressor-facts place\ndb=\nend place\n") is None
