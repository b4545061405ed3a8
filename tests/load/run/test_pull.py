"""Image pulls: timed separately before a run, and detected during a burst of pods."""

import errno
import io
import queue
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import pytest
from rich.console import Console

from stressor.access.kube.job import build_job_name
from stressor.access.kube.pull_events import ImageState, parse_pull_duration_s
from stressor.base.common.log import Logger, LogLevel, NullLogger, open_log
from stressor.base.errors import KubeError, LockHeld, Refused
from stressor.base.model.hosts import Host, Inventory, Role, Route
from stressor.engine.controller import events as ev
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.load.image.pull.display import PullDisplay, PullResult
from stressor.load.image.pull.service import ImagePuller, pull_under_lock, select_pull_nodes
from stressor.measure.workloads.density.collector import ImagePullCollector
from tests.support.controller_scenario import ControllerScenario
from tests.support.fake_kube import ApiFault, FakeKube
from tests.support.tolerations import list_posted_tolerations

COLD = 'Successfully pulled image "i" in 1m2.5s (1m10s including waiting). Image size: 9 bytes.'
WARM = 'Container image "i" already present on machine'
NODES = {"n1": "n1", "n2": "n2"}


def add_event(kube: FakeKube, namespace: str, pod: str, reason: str, message: str = "") -> None:
    about = {"involvedObject": {"kind": "Pod", "name": pod}, "reason": reason, "message": message}
    event = {"kind": "Event", "metadata": {"name": f"{pod}.{reason}"}, **about}
    kube.api.add_object(f"/api/v1/namespaces/{namespace}/events", event)


@dataclass(slots=True)
class FakeKubelets:
    """Kubelets that act while the puller sleeps, and its clock. `waiting` is why a node's pod does not start."""

    pulled_messages: Mapping[str, str]
    waiting: Mapping[str, str] = field(default_factory=dict)
    kube: FakeKube = field(default_factory=FakeKube)
    lines: list[str] = field(default_factory=list)
    at_s: float = 0.0
    console: Console | None = None
    log: Logger = field(default_factory=NullLogger)

    def now_s(self) -> float:
        return self.at_s

    def unix_s(self) -> float:
        return 1_800_000_000.0 + self.at_s

    def pause(self, span_s: float) -> None:
        self.at_s += span_s
        pods = [pod for pod in self.kube.list_pods("p1", "stressor-p1", deadline_s=1.0) if not pod.finished]
        assert len(pods) <= 1
        for pod in pods:
            if pod.node in self.waiting:
                state = {"waiting": {"reason": self.waiting[pod.node]}}
                stored = self.kube.api.objects[f"/api/v1/namespaces/stressor-p1/pods/{pod.name}"]
                stored["status"]["containerStatuses"][0]["state"] = state
                continue
            self.kube.api.finish_job(pod.job, exit_code=0)
            if pod.node in self.pulled_messages:
                add_event(self.kube, pod.namespace, pod.name, "Pulled", self.pulled_messages[pod.node])

    def run_pull(self) -> tuple[tuple[PullResult, ...], tuple[str, ...]]:
        puller = ImagePuller("p1", self.kube, "i", 5.0, self, self.pause)
        return pull_under_lock(puller, NODES, PullDisplay(len(NODES), self.lines.append, self.console), self.log)

    def is_clean(self) -> bool:
        leftovers = self.kube.list_leftovers("p1", deadline_s=1.0)
        return not leftovers and self.kube.read_lease(deadline_s=1.0) is None


def test_pull_time_comes_from_the_kubelet_and_nothing_is_left() -> None:
    kubelets = FakeKubelets({"n1": COLD, "n2": WARM})
    assert kubelets.run_pull() == (
        (PullResult("n1", "", ImageState.PULLED, 62.5), PullResult("n2", "", ImageState.PRESENT)),
        (),
    )
    assert "n1: pulled in 62.5 s" in kubelets.lines[0]
    assert kubelets.is_clean()


def test_i4_without_an_event_a_pull_has_no_time() -> None:
    assert FakeKubelets({}).run_pull()[0][0] == PullResult("n1", "", ImageState.UNKNOWN, None)
    assert parse_pull_duration_s('Successfully pulled image "i"') is None
    assert parse_pull_duration_s('Successfully pulled image "i" in 850ms (850ms including waiting)') == 0.85


@pytest.mark.parametrize(
    ("reason", "problem"),
    [("ErrImagePull", "ErrImagePull"), ("ContainerCreating", "not started within 5 s: ContainerCreating")],
)
def test_no_other_node_is_tried_after_a_failure(reason: str, problem: str) -> None:
    kubelets = FakeKubelets({}, {"n1": reason})
    first, second = kubelets.run_pull()[0]
    assert first.problem.partition(". To fix: ")[0] == problem
    assert second == PullResult("n2", "not tried after n1")
    assert kubelets.is_clean()


def test_pull_names_a_refused_pod_without_waiting_for_its_timeout() -> None:
    kubelets, job = FakeKubelets({}), build_job_name("p1", 0, "n1")

    def refuse_pod(span_s: float) -> None:
        kubelets.at_s += span_s
        objects = kubelets.kube.api.objects
        if objects.pop(f"/api/v1/namespaces/stressor-p1/pods/{job}-pod", None):
            objects[f"/apis/batch/v1/namespaces/stressor-p1/jobs/{job}"]["status"] = {}
            add_event(kubelets.kube, "stressor-p1", job, "FailedCreate", "exceeded quota")

    first, _ = ImagePuller("p1", kubelets.kube, "i", 300.0, kubelets, refuse_pod).pull_on_nodes(NODES, lambda *_: None)
    assert first.problem.startswith("FailedCreate: exceeded quota. To fix: raise")
    assert kubelets.at_s < 15.0


def test_objects_are_deleted_after_an_api_failure() -> None:
    kubelets = FakeKubelets({})
    kubelets.kube.api.inject_fault(ApiFault("POST", "/jobs", is_applied=True))
    with pytest.raises(KubeError):
        kubelets.run_pull()
    assert kubelets.is_clean()


def test_objects_that_could_not_be_deleted_are_reported() -> None:
    kubelets = FakeKubelets({})
    kubelets.kube.api.denied.add(("list", "namespaces"))
    assert kubelets.run_pull()[1][0].startswith("unknown")
    assert kubelets.lines[-1].endswith("kubectl delete namespace stressor-p1")


def test_pull_is_refused_during_a_run_and_on_non_nodes() -> None:
    kubelets = FakeKubelets({})
    kubelets.kube.acquire_lease(holder="a", run="r1", abort_command="", expires_s=60, deadline_s=1.0)
    with pytest.raises(LockHeld):
        kubelets.run_pull()
    hosts = (Host("n1", (Route("192.0.2.1"),), frozenset({Role.WORKER})),)
    with pytest.raises(Refused, match="not nodes of the cluster: n1"):
        select_pull_nodes(Inventory("c", hosts), (), kubelets.kube)


def test_terminal_shows_progress_and_gets_the_same_result_lines() -> None:
    terminal = io.StringIO()
    console = Console(file=terminal, force_terminal=True, force_interactive=True, no_color=True, width=100, _environ={})
    plain, shown = FakeKubelets({"n1": COLD}), FakeKubelets({"n1": COLD}, console=console)
    assert shown.run_pull() == plain.run_pull()
    assert shown.lines == plain.lines
    output = terminal.getvalue()
    for text in ("0/2", "n1: Succeeded", "1/2", "n2: Succeeded", "2/2", "deleting namespace stressor-p1"):
        assert text in output
    assert output.rindex("\x1b[?25h") > output.rindex("\x1b[?25l"), "the cursor is visible again"


def test_closed_terminal_does_not_prevent_the_cleanup() -> None:
    class ClosedTerminal(io.StringIO):
        def write(self, text: str) -> int:
            raise OSError(errno.EIO, "Input/output error")

    kubelets = FakeKubelets({}, console=Console(file=ClosedTerminal(), force_terminal=True, _environ={}))
    results, _ = kubelets.run_pull()
    assert [result.problem for result in results] == ["", ""]
    assert kubelets.is_clean()


def test_log_has_each_status_change_once_and_each_result() -> None:
    stream = io.StringIO()
    with open_log(LogLevel.INFO, stderr=stream) as log:
        FakeKubelets({"n1": COLD}, {"n2": "ContainerCreating"}, log=log).run_pull()
    events = [line.partition(" event=")[2] for line in stream.getvalue().splitlines()]
    assert events[:4] == [
        '"pull started" image=i nodes=n1,n2 limit_s=5',
        '"waiting for pod" node=n1 status=Succeeded',
        '"pull ended" node=n1 image=pulled pull_s=62.5 problem=',
        '"waiting for pod" node=n2 status=ContainerCreating',
    ]
    assert events[4].startswith('"pull ended" node=n2 image=unknown pull_s=? problem="not started within 5 s')
    assert events[5:] == ['"api cleaned" namespace=stressor-p1 left=']


PLAN = make_plan(make_step(kind="density", params={}))


def build_burst_collector(kube: FakeKube) -> tuple[ImagePullCollector, queue.SimpleQueue[Any]]:
    """n1 lists the image, n2 does not."""
    kube.api.add_node("n1", images=((PLAN.image,),))
    kube.api.add_node("n2")
    facts: queue.SimpleQueue[Any] = queue.SimpleQueue()
    return ImagePullCollector(PLAN, str, kube, lambda _step, _topic, data: facts.put(data["nodes"])), facts


@pytest.mark.parametrize(
    ("events", "after"),
    [
        ([], []),
        ([(0, "n2", "Pulled", WARM)], [{"n2": "there"}]),
        ([(0, "n2", "Pulling", "")], [{"n2": "pulled"}]),
        ([(0, "n2", "Pulled", WARM), (0, "n2", "Pulled", COLD)], [{"n2": "pulled"}]),
        ([(0, "n1", "Pulling", "")], [{"n1": "pulled"}]),
        ([(1, "n2", "Pulling", "")], []),
    ],
)
def test_pull_during_a_burst_is_recorded(events: list[Any], after: list[Any]) -> None:
    kube = FakeKube()
    collector, facts = build_burst_collector(kube)
    collector.record_present_images(PLAN.steps[0])
    for index, (step, node, *event_args) in enumerate(events):
        add_event(kube, PLAN.namespace, f"{build_job_name(PLAN.run, step, node)}-{index}-x", *event_args)
    collector.record_pull_events(PLAN.steps[0])
    result = [facts.get() for _ in range(facts.qsize())]
    assert result == [{"n1": "unknown", "n2": "unknown"}, {"n1": "there"}, *after]


def test_images_are_checked_at_burst_start_and_when_pods_run() -> None:
    kube = FakeKube()
    collector, facts = build_burst_collector(kube)
    add_event(kube, PLAN.namespace, f"{build_job_name(PLAN.run, 0, 'n2')}-0-x", "Pulling")
    observer, story = collector.observe_event, ControllerScenario(PLAN).advance_to_starting()
    observer(story.state, ev.Tick(story.at_s, 0.0), ())
    assert [facts.get(timeout=10.0) for _ in range(2)][-1] == {"n1": "there"}
    observer(story.report_created().report_load_seen().state, ev.Tick(story.at_s, 0.0), ())
    assert facts.get(timeout=10.0) == {"n2": "pulled"}


def test_job_tolerates_the_taints_of_its_node_but_no_node_condition():
    kubelets = FakeKubelets({})
    taint = {"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}
    condition = {"key": "node.kubernetes.io/disk-pressure", "effect": "NoSchedule"}
    for name in NODES.values():
        kubelets.kube.api.add_node(name)
    kubelets.kube.api.objects[f"/api/v1/nodes/{NODES['n1']}"]["spec"] = {"taints": [taint, condition]}
    kubelets.run_pull()
    assert list_posted_tolerations(kubelets.kube) == [[{**taint, "operator": "Equal"}], []]
