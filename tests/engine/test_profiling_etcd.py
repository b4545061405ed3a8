"""Profiling a real etcd with TLS, discovered from its running process."""

from pathlib import Path

import pytest

from stressor.engine.profiling import Profiled, Recorder, Target
from stressor.lab.places import places
from stressor.model import Host, Role, Route, Transport
from stressor.profiles.components import Component, Problem
from stressor.profiles.decode import decode
from stressor.remote.connect import connect_with_fallback
from tests.etcds import binary, running_etcds

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.timeout(90)]


def recorded(folder: Path, *options: str) -> Profiled | Problem:
    """Profile etcd while it receives writes."""
    with running_etcds(binary(places().cache), folder, *options, names=("n1",)) as etcds:
        (member,) = etcds.members
        host = Host(
            "n1",
            (Route("127.0.0.1"),),
            frozenset({Role.CONTROL_PLANE}),
            transport=Transport.LOCAL,
            etcd_data_dir=str(member.data),
        )
        record = Recorder("no API", lambda host, route: connect_with_fallback(host, route=route), 2)
        with etcds.written_to(member):
            return record.one(Target(Component.ETCD, host))


def test_it_comes_with_the_certificate_of_its_own_host(tmp_path: Path) -> None:
    found = recorded(tmp_path, "--enable-pprof")
    assert isinstance(found, Profiled), found
    assert found.version.startswith("3.")
    names = {name for stack in decode(found.data).stacks for name in stack}
    assert any(name.startswith("go.etcd.io/etcd/") for name in names)


def test_without_its_switch_there_is_none(tmp_path: Path) -> None:
    found = recorded(tmp_path)
    assert isinstance(found, Problem)
    assert found.why == "profiling is disabled: it runs without --enable-pprof"
