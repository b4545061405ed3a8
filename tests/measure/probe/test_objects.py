"""Creating the probe's ConfigMaps through an imitated API that is slow or fails."""

import threading
import time
from dataclasses import replace

import pytest

from stressor.access.kube.job import PROBE_EXTRA_LABEL
from stressor.base.errors import KubeError
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.measure.probe import objects, spec
from stressor.measure.probe.objects import create_objects

PLAN = make_plan(make_step(), probe_rate_per_s=10.0, probe_write_phases=("cpu",))


class ObjectApi:
    """`is_refused` gets the request's number and the object's name."""

    def __init__(self, is_refused=lambda *_: False, delay_s=0.0):
        self.is_refused, self.delay_s, self.requests, self.labels = is_refused, delay_s, [], {}

    def apply_namespace(self, manifests, *, deadline_s):
        metadata = manifests[0]["metadata"]
        self.requests.append(metadata["name"])
        is_refused = self.is_refused(len(self.requests), metadata["name"])
        time.sleep(self.delay_s)
        if is_refused:
            raise KubeError("refused")
        self.labels[metadata["name"]] = metadata["labels"]


@pytest.mark.slow
def test_nine_servers_get_all_objects_although_writes_are_slow_and_some_fail():
    api = ObjectApi(lambda number, _: number % 20 == 0, delay_s=0.4)
    assert create_objects(api, PLAN, 9, threading.Event()) == (12, "")
    assert len(api.labels) == 108
    assert sum(PROBE_EXTRA_LABEL not in labels for labels in api.labels.values()) == 9


@pytest.mark.parametrize("slot", [0, 4])
def test_refused_object_leaves_those_before_it(monkeypatch, slot):
    monkeypatch.setattr(objects, "RETRY_PAUSE_S", 0.01)
    api = ObjectApi(lambda _, name: name == spec.get_object_name(1, slot))
    assert create_objects(api, PLAN, 3, threading.Event()) == (slot, "refused")


def test_reading_probe_creates_one_object_per_server():
    api = ObjectApi()
    assert create_objects(api, replace(PLAN, probe_write_phases=()), 2, threading.Event()) == (1, "")
    assert sorted(api.requests) == ["stressor-probe-0", "stressor-probe-1"]


def test_i3_stopped_run_creates_no_object():
    api, halted = ObjectApi(), threading.Event()
    halted.set()
    assert (create_objects(api, PLAN, 3, halted), api.requests) == ((0, ""), [])
