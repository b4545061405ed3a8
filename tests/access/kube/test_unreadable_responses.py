"""An unreadable response must not be treated as an empty one."""

import json
import os
import subprocess

import pytest

from stressor.access.kube.api import ApiKube
from stressor.access.kube.transport import KubeResponse
from stressor.base.errors import KubeError
from stressor.safety.drill import canary


class FixedTransport:
    def __init__(self, body):
        self.body = body

    def send(self, request, *, deadline_s):
        return KubeResponse(200, json.dumps(self.body).encode(), 0.0)


@pytest.mark.parametrize("body", [{}, {"kind": "Pod"}, {"ok": True}])
def test_i11_non_list_response_is_not_an_empty_list(body):
    kube = ApiKube(FixedTransport(body))
    with pytest.raises(KubeError, match="is not a list"):
        kube.list_run_namespaces(deadline_s=1.0)
    with pytest.raises(KubeError, match="is not a list"):
        kube.delete_run("r1", deadline_s=1.0)


@pytest.mark.parametrize("body", [{"kind": "PodList", "items": None}, {"items": []}])
def test_empty_list_is_accepted(body):
    assert ApiKube(FixedTransport(body)).list_pods("r1", "stressor-r1", deadline_s=1.0) == ()


def test_i11_drill_does_not_call_a_process_gone_that_it_could_not_read():
    script = f"cut() {{ return 137; }}\n{canary._CHECK_SCRIPT}"
    argv = ("sh", "-c", script, "sh", str(os.getpid()), "1")
    assert subprocess.check_output(argv, text=True, timeout=10) == "sleep=unknown\n"
