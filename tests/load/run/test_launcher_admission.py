"""Starting load when admission changes a Job."""

import json
from dataclasses import replace

import pytest

from stressor.access.kube.transport import KubeRequest, KubeResponse
from stressor.engine.controller import events as ev
from tests.load.run.test_launcher import LauncherHarness
from tests.support.fake_kube import FakeKube, MemoryApi


def start_with_rewrite(old: str, new: str, *, in_dry_runs: bool = True) -> tuple[ev.Event, int]:
    """Start load with `old` replaced by `new` in each Job's JSON. Return the event and the Job count."""

    class Rewriting(MemoryApi):
        def send(self, request: KubeRequest, *, deadline_s: float) -> KubeResponse:
            is_job = request.body is not None and request.body["kind"] == "Job"
            if is_job and (in_dry_runs or "dryRun" not in request.query):
                text = json.dumps(request.body)
                assert old in text
                request = replace(request, body=json.loads(text.replace(old, new)))
            return super().send(request, deadline_s=deadline_s)

    bench = LauncherHarness(kube=FakeKube(Rewriting()))
    return bench.start(), bench.count_jobs()


@pytest.mark.parametrize(
    ("old", "new", "named"),
    [
        ("activeDeadlineSeconds", "gone", "activeDeadlineSeconds"),
        ('"backoffLimit": 0', '"backoffLimit": 6', "backoffLimit"),
        ('"restartPolicy": "Never"', '"restartPolicy": "OnFailure"', "restartPolicy"),
        ("STRESSOR_END_BY", "OTHER", "env"),
        ('], "resources"', ', {"name": "STRESSOR_RUN", "value": "x"}], "resources"', "env"),
        ('"command"', '"args": ["--cpu=64"], "command"', "args"),
        ('{"metadata": {"labels"', '{"metadata": {"gone"', "labels"),
        ("volumeMounts", "gone", "volumeMounts"),
        ('"command": [', '"command": ["wrapper", ', "command"),
        ('hostname": "n1', 'hostname": "cp', "nodeSelector"),
    ],
)
def test_i2_job_that_would_lose_a_safeguard_is_not_created(old: str, new: str, named: str) -> None:
    event, jobs = start_with_rewrite(old, new)
    assert isinstance(event, ev.StartDropped)
    assert (event.created, jobs) == (0, 0)
    assert f"rewrites the Job's {named}:" in event.reason


def test_job_changed_only_on_real_creation_stops_the_start() -> None:
    event, jobs = start_with_rewrite('"Never"', '"OnFailure"', in_dry_runs=False)
    assert isinstance(event, ev.StartDropped)
    assert (event.created, jobs) == (1, 1)


@pytest.mark.parametrize(
    ("old", "more"), [('"image": "', "mirror/"), ('"env": [', '{"name": "TZ"}, '), ('"containers": [', "{}, ")]
)
def test_mirrors_extra_variables_and_sidecars_are_allowed(old: str, more: str) -> None:
    assert start_with_rewrite(old, old + more) == (ev.LoadCreated(0.0, 0), 2)
