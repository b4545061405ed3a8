"""Running preflight, and which failures can be accepted with a reason."""

import time
from dataclasses import replace
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import pytest

from stressor.checks import cluster, etcd_room, snapshot
from stressor.checks.base import Level
from stressor.cli.demand import probe_rates_per_s
from stressor.cli.inspection import (
    ACCEPTABLE,
    ASKED_BY_RUN,
    NAMES,
    Inspection,
    accepted,
    inspect,
    refuse_unfit,
)
from stressor.cli.setups import Notebook
from stressor.core.setups import Topic
from stressor.engine.snapshot import Snapshot
from stressor.engine.snapshot_notes import folder_of, note
from stressor.errors import ConfigError, Refused
from stressor.lifeline import Lifeline
from stressor.model import Host, Inventory, Phase, Role, Route, Suite, Transport
from stressor.testing.story import a_plan, one_step
from tests.sshd import free_port


def test_a_reason_is_kept_as_written() -> None:
    assert accepted(["free-disk=a = b", "orchestrator=only one machine"]) == {
        "free-disk": "a = b",
        "orchestrator": "only one machine",
    }


@pytest.mark.parametrize("option", ["free-disk", "free-disk=", "free-disk= "])
def test_nothing_is_accepted_without_a_reason(option: str) -> None:
    with pytest.raises(ConfigError, match="give a reason"):
        accepted([option])


@pytest.mark.parametrize(
    "name",
    ["login", "drill", "leftovers", "run-folder", "nodes", "storage", "memory-room", "nosuch"],
)
def test_i1_what_an_abort_stands_on_cannot_be_accepted(name: str) -> None:
    with pytest.raises(ConfigError, match="cannot be accepted"):
        accepted([f"{name}=I know better"])


def test_every_name_is_a_check() -> None:
    assert set(ACCEPTABLE) <= set(NAMES)
    assert set(NAMES) >= ASKED_BY_RUN
    assert len(NAMES) == len(set(NAMES))


def inspection(kind: str, only: str, *, disposable: bool = False, url: str = "") -> Inspection:
    """Build a request with this machine as the only control-plane host, and one phase on it."""
    role = frozenset({Role.CONTROL_PLANE})
    etcd = {"etcd_data_dir": "/nonexistent", "etcd_metrics_url": url or None}
    host = Host("cp1", (), role, transport=Transport.LOCAL, **etcd)  # type: ignore[arg-type]
    hosts = Inventory("prod", (host,), disposable=disposable)
    suite = Suite("s", 3.0, (Phase("p", kind, ("cp1",), 10.0, 60.0),))
    return Inspection(hosts, Lifeline("prod", 1.0, (host,)), 0.5, frozenset({only}), suite)


def refuse(asked: Inspection, *options: str) -> tuple[str, ...]:
    return refuse_unfit(asked, accepted(options), lambda text: None)


def test_storage_load_without_a_snapshot_is_refused_unless_somebody_writes_why(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    disk = inspection("disk", snapshot.NAME)
    with pytest.raises(Refused, match="stressor etcd snapshot"):
        refuse(disk)
    assert refuse(disk, "snapshot=test cluster") == (
        "cluster: snapshot: storage load needs an etcd snapshot from the last 24 h, and none was found;"
        " accepted: test cluster",
    )
    assert refuse(inspection("cpu", snapshot.NAME)) == ()
    assert refuse(inspection("disk", snapshot.NAME, disposable=True)) == ()


def test_a_soak_wants_to_know_its_neighbours_and_a_snapshot_where_it_writes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    with pytest.raises(Refused, match="stressor_bystanders_none"):
        refuse(inspection("soak", cluster.BYSTANDERS))
    assert refuse(inspection("cpu", cluster.BYSTANDERS)) == ()
    with pytest.raises(Refused, match="stressor etcd snapshot"):
        refuse(inspection("soak_disk", snapshot.NAME))
    assert refuse(inspection("soak", snapshot.NAME)) == ()


def test_a_snapshot_that_was_taken_from_here_is_enough(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("STRESSOR_STATE", str(tmp_path))
    file = tmp_path / "a.db"
    file.write_bytes(b"x")
    note(folder_of(tmp_path, "prod"), Snapshot(str(file), "cp1", time.time() - 60, 1, "ab", 7))
    assert refuse(inspection("disk", snapshot.NAME)) == ()


def rooms(url: str) -> list[tuple[str, Level, str]]:
    found = inspect(inspection("cpu", etcd_room.NAME, url=url))
    return [(one.host, one.level, one.text) for _, findings in found for one in findings]


def test_the_same_page_says_which_etcd_it_is() -> None:
    pages = Path(__file__).parents[1] / "probes" / "fixtures" / "member"
    serve, notebook = partial(SimpleHTTPRequestHandler, directory=str(pages)), Notebook()
    with ThreadingHTTPServer(("127.0.0.1", 0), serve) as server:
        Thread(target=server.serve_forever, args=(0.01,)).start()
        url = f"http://127.0.0.1:{server.server_port}/metrics.txt"
        asked = replace(inspection("cpu", etcd_room.NAME, url=url), notebook=notebook)
        list(inspect(asked))
        server.shutdown()
    (etcd,) = (one for one in notebook.close(asked.inventory, ()) if one.topic is Topic.ETCD)
    assert (etcd.nodes, dict(etcd.settings)["quota"]) == (("cp1",), "2GiB")


def test_the_room_in_etcds_db_is_read_from_its_metrics() -> None:
    pages = Path(__file__).parents[1] / "probes" / "fixtures" / "member"
    serve = partial(SimpleHTTPRequestHandler, directory=str(pages))
    with ThreadingHTTPServer(("127.0.0.1", 0), serve) as server:
        Thread(target=server.serve_forever).start()
        found = rooms(f"http://127.0.0.1:{server.server_port}/metrics.txt")
        server.shutdown()
    assert found == [("cp1", Level.PASS, "db 0.0 MiB, 86% in use; 0% of its quota of 2048 MiB")]
    silent = rooms(f"http://127.0.0.1:{free_port()}/metrics")
    assert silent == [("cp1", Level.FAIL, "unknown: the size or quota of the etcd database")]


def test_a_node_is_asked_for_its_configuration_also_without_an_api(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "none"))
    asked = inspection("cpu", "node-config")
    host = replace(asked.inventory.hosts[0], routes=(Route("127.0.0.1"),))
    here = replace(asked, inventory=replace(asked.inventory, hosts=(host,)))
    found = [one for _, own in inspect(here) for one in own]
    assert {(one.host, one.check) for one in found} == {("cp1", "node-config")}
    assert Level.FAIL not in {one.level for one in found}


@pytest.mark.parametrize(("held", "fits"), [("1MiB", True), ("16TiB", False)])
def test_a_run_is_refused_that_is_to_hold_more_than_a_node_has(held: str, *, fits: bool) -> None:
    """The step with the most memory decides."""
    steps = (one_step(i, kind="memory", nodes=("cp1",), params={"bytes": b}) for i, b in enumerate(("1MiB", held)))
    asked = replace(inspection("memory", "memory-room"), plan=a_plan(*steps))
    host = replace(asked.inventory.hosts[0], routes=(Route("127.0.0.1"),))
    here = replace(asked, inventory=replace(asked.inventory, hosts=(host,)))
    if fits:
        assert refuse(here) == ()
        return
    with pytest.raises(Refused, match="the load needs 16777216 MiB"):
        refuse(here)


def test_a_probe_is_refused_where_no_etcd_says_what_its_disk_can_do() -> None:
    steps = (
        one_step(0, kind="disk", params={"profile": "fsync", "rate_iops": 2}),
        one_step(1, kind="disk", params={"profile": "fsync"}),
        one_step(2, kind="disk", params={"profile": "sync", "rate_iops": 500}),
    )
    assert probe_rates_per_s(a_plan(*steps)) == {steps[0].phase: 20}
    asked = replace(inspection("disk", "probe-pace"), plan=a_plan(*steps))
    assert "probe-pace" not in ASKED_BY_RUN
    with pytest.raises(Refused, match="probe-pace: unknown"):
        refuse(asked)
    (kept,) = refuse(asked, "probe-pace=separate disk")
    assert kept.endswith("accepted: separate disk")
    assert refuse(replace(asked, plan=a_plan(steps[2]))) == ()
