"""The demo, an abort and a quorum recovery on the oldest and the default versions of the lab."""

import json
import signal
from dataclasses import asdict

import pytest

from stressor.lab.versions import DEFAULT_ETCD, DEFAULT_KUBERNETES, LabReleases, LabVersions
from tests.e2e.conftest import open_launcher
from tests.e2e.quorum_loss import (
    etcdctl,
    kill_all_members,
    list_nodes,
    measure_recovery,
    recover_with_stressor,
    run_lab,
)
from tests.e2e.test_abort import disable_guards

pytestmark = [pytest.mark.lab, pytest.mark.evidence, pytest.mark.timeout(2400)]


@pytest.fixture(scope="module")
def any_lab(lab):
    """The lab, with the default versions again afterwards: later tests would keep any others."""
    yield lab
    run_lab(lab, "up", "--kubernetes-version", DEFAULT_KUBERNETES, "--etcd-version", DEFAULT_ETCD)


def query_releases(bed):
    """Return the releases that the running API server and etcd report."""
    api_server = json.loads(bed.kubectl("get", "--raw", "/version"))
    (member,) = json.loads(etcdctl(list_nodes()[0], "endpoint", "status", "-w", "json"))
    return LabReleases(api_server["gitVersion"], member["Status"]["version"])


def abort_with_api_frozen(bed, folder):
    """The run and its guards are killed first, because they would stop the load when the API goes silent."""
    with open_launcher(bed, folder) as launch:
        run = launch("cpu")
        run.wait_loading()
        run.signal(signal.SIGSTOP)
        disable_guards(bed, run.name)
        run.signal(signal.SIGKILL)
        run_lab(bed, "break", "apiserver", "all", "--frozen")
        assert all(bed.list_marked_processes(host, run.name) for host in run.nodes)
        aborted = bed.stressor("abort", "--run", run.name)
        assert aborted.returncode == 0, aborted.stdout + aborted.stderr
        assert not any(bed.list_marked_processes(host, run.name) for host in bed.load_hosts)


@pytest.mark.parametrize(("kubernetes", "etcd"), [("1.29", "3.5"), ("1.34", "3.6")])
def test_evidence_versions(any_lab, kubernetes, etcd, tmp_path, record):
    demo = any_lab.stressor("demo", "--kubernetes-version", kubernetes, "--etcd-version", etcd, timeout_s=1200)
    assert demo.returncode == 0, demo.stdout + demo.stderr
    releases = query_releases(any_lab)
    assert releases.versions == LabVersions(kubernetes, etcd)

    abort_with_api_frozen(any_lab, tmp_path)

    recovery = measure_recovery(any_lab, kill_all_members, recover_with_stressor, f"kept-{kubernetes}")
    assert recovery.quorum_s is not None
    any_lab.wait_until_ready()
    # A `lab up` on the way could have replaced the lab.
    assert query_releases(any_lab) == releases
    record({**asdict(releases), "recovery": asdict(recovery)})
