"""Profiling a real etcd with TLS, discovered from its running process."""

from pathlib import Path

import pytest

from stressor.access.ssh.connect import connect_with_fallback
from stressor.base.model.hosts import Host, Role, Route, Transport
from stressor.lab.paths import resolve_lab_paths
from stressor.measure.profiling.collector import ProfileRecorder, ProfileTarget, RawProfile, inspect_etcd_members
from stressor.measure.profiling.model import KubeComponent, ProfileProblem
from stressor.measure.profiling.pprof import decode_profile
from tests.support.etcd_cluster import find_etcd_binary, running_etcds

pytestmark = [pytest.mark.lab, pytest.mark.no_cluster, pytest.mark.timeout(90)]


def profile_etcd(folder: Path, *options: str) -> RawProfile | ProfileProblem:
    """Profile etcd while it receives writes."""
    with running_etcds(find_etcd_binary(resolve_lab_paths().cache), folder, *options, names=("n1",)) as etcds:
        (member,) = etcds.members
        host = Host(
            "n1",
            (Route("127.0.0.1"),),
            frozenset({Role.CONTROL_PLANE}),
            transport=Transport.LOCAL,
            etcd_data_dir=str(member.data),
        )
        target = ProfileTarget(KubeComponent.ETCD, host)
        members = inspect_etcd_members((target,), connect_with_fallback)
        record = ProfileRecorder("no API", connect_with_fallback, 2, etcd_members=members)
        with etcds.background_writes(member):
            return record.record_target(target)


def test_etcd_is_profiled_with_a_certificate_from_its_host(tmp_path: Path) -> None:
    result = profile_etcd(tmp_path, "--enable-pprof")
    assert isinstance(result, RawProfile), result
    assert result.version.startswith("3.")
    names = {name for stack in decode_profile(result.data).stacks for name in stack}
    assert any(name.startswith("go.etcd.io/etcd/") for name in names)


def test_etcd_without_enable_pprof_reports_the_flag(tmp_path: Path) -> None:
    result = profile_etcd(tmp_path)
    assert isinstance(result, ProfileProblem)
    assert result.reason == "profiling is disabled: it runs without --enable-pprof"
