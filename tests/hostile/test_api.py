"""With corrupted API responses, each client method returns a value or raises a known error."""

import json
import random
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace

import pytest

from stressor.access.kube.api import ApiKube
from stressor.access.kube.transport import KubeRequest, KubeResponse
from stressor.base.errors import KubeError, LockHeld
from stressor.engine.journal.writer import encode_value
from tests.hostile.damage import corrupt_text
from tests.hostile.test_parsers import SEEDS, run_each_seed
from tests.load.run.test_launcher import LauncherHarness
from tests.support.fake_kube import MemoryApi
from tests.support.paths import ROOT

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(60 + len(SEEDS)),
    # The encoder checks values here. Classes that are never stored need no wire names.
    pytest.mark.filterwarnings("ignore::stressor.base.wire.MissingNameWarning"),
]
RECORDED = {
    "node": "/api/v1/nodes",
    "limitrange": "/api/v1/namespaces/default/limitranges",
    "resourcequota": "/api/v1/namespaces/default/resourcequotas",
    "namespace-terminating": "/api/v1/namespaces",
    "storageclass": "/apis/storage.k8s.io/v1/storageclasses",
    "clusterresourcequota": "/apis/quota.openshift.io/v1/clusterresourcequotas",
}
METHOD_ARGS: Mapping[str, tuple[object, ...]] = {
    **dict.fromkeys(("get_cluster_uid", "list_nodes", "list_node_images", "list_node_requests"), ()),
    **dict.fromkeys(("list_api_groups", "list_quotas", "list_limit_ranges", "list_storage_classes"), ()),
    **dict.fromkeys(("list_jobs", "list_pods"), ("r1", "stressor-r1")),
    "list_leftovers": ("r1",),
    "list_run_namespaces": (),
    "read_version": (),
    **dict.fromkeys(("list_system_pods", "list_pod_webhooks"), ()),
    "list_cluster_quotas": ({},),
}


@dataclass(slots=True)
class CorruptingTransport:
    api: MemoryApi
    rng: random.Random

    def send(self, request: KubeRequest, *, deadline_s: float) -> KubeResponse:
        response = self.api.send(request, deadline_s=deadline_s)
        return replace(response, body=corrupt_text(response.body.decode(), self.rng).encode())


def fuzz_api_call(call: Callable[[ApiKube], object]) -> None:
    bench = LauncherHarness()
    bench.start()
    api = bench.kube.api
    api.finish_job(bench.kube.list_jobs("r1", "stressor-r1", deadline_s=9.0)[0].name, exit_code=1, evicted="no memory")
    api.groups.add("quota.openshift.io")
    for name, path in RECORDED.items():
        api.add_object(path, json.loads((ROOT / f"tests/contract/kube/fixtures/{name}.json").read_text()))
    call(bench.kube)

    def run_trial(rng: random.Random) -> None:
        with suppress(KubeError, LockHeld):
            call(ApiKube(CorruptingTransport(api, rng)))

    run_each_seed(run_trial)


@pytest.mark.parametrize("method", METHOD_ARGS)
def test_result_of_a_corrupted_response_can_be_journaled(method: str) -> None:
    fuzz_api_call(lambda kube: encode_value(getattr(kube, method)(*METHOD_ARGS[method], deadline_s=9.0)))


def test_lease_calls_survive_corrupted_responses() -> None:
    def acquire_and_renew(kube: ApiKube) -> None:
        lease = kube.acquire_lease(holder="a", run="r1", abort_command="", expires_s=9, deadline_s=9)
        kube.renew_lease(lease, expires_s=9, deadline_s=9.0)

    fuzz_api_call(acquire_and_renew)
