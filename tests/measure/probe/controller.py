"""A run with a probe, for tests that signal its process: `python -m tests.measure.probe.controller URL CA_FILE`.

The event loop, controller and probe are real. The guards and the API that stores the namespace are imitations. The
run stays in its baseline, and prints its notes and the kinds of its journal records.
"""

import base64
import queue
import sys
from functools import partial
from pathlib import Path

from stressor.access.kube.model import KubeLogin
from stressor.base.common.clock import BootClock
from stressor.base.model.hosts import Host, Inventory
from stressor.base.model.signals import Sample
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.lab.simulation.scenarios import make_plan, make_step
from stressor.load.run.latency_probe import LatencyProbe, open_latency_probe
from stressor.load.run.launcher import LoadLauncher
from stressor.load.run.loop import EventLoop, install_signal_handlers
from stressor.safety.cluster.api_servers import ApiServers
from tests.support.fake_kube import FakeKube

STEP = make_step(kind="cpu")
PLAN = make_plan(STEP, baseline_s=60.0, probe_rate_per_s=20.0, probe_write_phases=(STEP.phase,))
TOKEN = "token-of-the-probe"
print_line = partial(print, flush=True)


class PrintingJournal:
    def append(self, kind: str, t: float, data: object) -> None:
        print_line(kind)

    def sync(self, timeout_s: float) -> bool:
        return True

    def get_write_lag_s(self, now_s: float) -> float:
        return 0.0


class HealthyCluster:
    """Executes the probe's effects, and answers for guards and signals."""

    def __init__(self, clock: BootClock, events: ev.EventQueue, probe: LatencyProbe) -> None:
        self.clock, self.events, self.probe = clock, events, probe

    def execute_effect(self, effect: fx.Effect) -> None:
        now_s = self.clock.now_s()
        if isinstance(effect, fx.GrantProbe | fx.StopProbe):
            self.probe.execute_effect(effect)
        elif isinstance(effect, fx.ArmGuards | fx.SendHeartbeat):
            for host in PLAN.guarded:
                self.events.put(ev.GuardArmed(now_s, host, ()))
            for signal, (source,) in PLAN.sources.items():
                self.events.put(ev.SampleTaken(now_s, Sample(now_s, signal, source, 0.0)))

    def find_unresponsive_hosts(self, hosts: tuple[str, ...], deadline_s: float) -> tuple[str, ...]:
        return ()


def main(url: str, ca_file: str) -> None:
    cluster = {"server": url, "certificate-authority-data": base64.b64encode(Path(ca_file).read_bytes()).decode()}
    kubeconfig = {
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
        "clusters": [{"name": "c", "cluster": cluster}],
        "users": [{"name": "u", "user": {"token": TOKEN}}],
    }
    inventory, kube = Inventory("c", (Host("cp", (), apiserver_url=url),)), FakeKube()
    with open_latency_probe(PLAN, inventory, ApiServers(inventory, KubeLogin(kubeconfig, "k"))) as probe:
        clock, events, journal = BootClock.start(), queue.SimpleQueue[ev.Event](), PrintingJournal()
        hosts = HealthyCluster(clock, events, probe)
        probe.attach(clock, LoadLauncher(PLAN, clock, events, journal, hosts, kube, str), print_line)
        install_signal_handlers(clock, events, lambda: None)
        EventLoop(PLAN, clock, events, hosts, journal, (probe.observe_event,)).run()
        print_line(f"namespaces at the end: {len(kube.list_run_namespaces(deadline_s=5.0))}")
        probe.delete_unused_namespace()
        print_line(f"namespaces left: {len(kube.list_run_namespaces(deadline_s=5.0))}")


if __name__ == "__main__":
    main(*sys.argv[1:])
