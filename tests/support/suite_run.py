"""Run a whole suite on a `SuiteCluster` in virtual time, with the real controller, journal and report.

Paced pods go through the real launcher and pacer, whose API requests take no time. Other load is only modelled.
"""

import math
import random
import shlex
from dataclasses import dataclass, replace

from stressor.base.model.outcomes import HostProof, HostState, LoadResult, Verdict
from stressor.base.model.plans import DEFAULT_OBJECTIVE, Step
from stressor.base.model.signals import API_ENDPOINT_SOURCE, ProbeVerb, ProbeWindow, Sample
from stressor.base.stats.latency import count_by_bucket
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.election_timeout import compute_slow_fsync_s
from stressor.engine.controller.gate_margin import READY_SIGNAL
from stressor.engine.journal.records import RecordKind
from stressor.engine.signals.sampler import SCRAPE_DEADLINE_S, SCRAPE_PERIOD_S, EtcdReader
from stressor.lab.simulation.api_generator import ApiGenerator
from stressor.lab.simulation.api_models import SIGMA, SLOT_S, SLOTS_PER_S, ApiModel, Curve, RequestSlot
from stressor.lab.simulation.capacity_cluster import ProbeSchedule
from stressor.lab.simulation.capacity_invariants import find_step_level
from stressor.lab.simulation.cluster import READYZ_SIGNAL
from stressor.load.run.execution import RULES_VERSION
from stressor.measure.registry import get_workload
from stressor.measure.report.builder import build_report
from stressor.measure.workloads.api_distributed import spec as api_spec
from stressor.measure.workloads.base.fio import SYNC_TAIL_METRIC
from stressor.measure.workloads.network.overlay import MachineIdentity, NodeNetwork
from tests.measure.workloads.network.test_analysis import BUSY, CALICO, VIRTIO, build_facts
from tests.support.capacity_models import EtcdDisk
from tests.support.journals import build_journal
from tests.support.paced_cluster import ClusterModel, PacedRun
from tests.support.suite_clusters import (
    BYSTANDER,
    CONTROL_PLANE,
    LEADER,
    WRITE_SHARE,
    build_config_snapshot,
    plan_command,
)

IDLE_WRITES_PER_S = 12.0
"""The probe's writes and the cluster's leases."""
FSYNCS_PER_WRITE = 2
"""A write waits for the fsync in progress, and then for its own."""
IDLE_DB_BYTES, BYTES_PER_WRITE = 20 * 2**20, 1536
P99_DEVIATIONS = 2.326
GENERATOR_LIMIT_PER_S = 2500
"""The most requests that one pod can send."""
RESULT_DELAY_S = 2.0
"""From the end of the load until the pod's log has been read."""


class EtcdMember(EtcdDisk):
    """Its database is never compacted."""

    def __init__(self, name, election_timeout_s):
        super().__init__(name)
        self.reader = EtcdReader(name, self.render_metrics, compute_slow_fsync_s(election_timeout_s))
        self.name, self.db_bytes, self.busy_until_s = name, IDLE_DB_BYTES, 0.0

    def render_metrics(self, deadline_s):
        gauges = (
            f"etcd_server_is_leader {int(self.name in (LEADER, BYSTANDER))}\n"
            "etcd_server_leader_changes_seen_total 1\n"
            f"etcd_mvcc_db_total_size_in_bytes {self.db_bytes}\n"
        )
        return super().render_metrics(deadline_s) + gauges.encode()


@dataclass
class Load:
    """The load of a step without paced pods. `level` is in the unit of its search."""

    step: Step
    level: float
    from_s: float
    to_s: float
    generator: ApiGenerator | None = None
    was_killed: bool = False


class SuiteRun(PacedRun):
    UNRECORDED_EVENTS = (ev.Tick, ev.GuardAcknowledged)

    def __init__(self, cluster, plan, seed):
        self.cluster, self.rng = cluster, random.Random(seed)
        # The generator's requests stay inside the cluster, so they wait for the disk but not for the proxy.
        self.api_model = ApiModel(Curve.SHARP, knee=1.0, link_s=FSYNCS_PER_WRITE * cluster.fsync_mean_s)
        self.load, self.probe_grant, self.unchecked_memory_step = None, None, None
        self.queue_s, self.slots = 0.0, []
        servers = (API_ENDPOINT_SOURCE,) if cluster.proxy_s else CONTROL_PLANE
        self.schedules = {server: ProbeSchedule() for server in servers}
        self.members = []
        for name in plan.sources["etcd_has_leader"]:
            self.members.append(EtcdMember(name, plan.member_timeouts_s.get(name, plan.election_timeout_s)))
        nodes = sorted({node for step in plan.steps for node in step.nodes})
        self._start_plan(plan, ClusterModel(setups_per_s=cluster.pod_starts_per_s), nodes)
        self.items.insert(1, (0.0, RecordKind.VERDICT_RULES, {"version": RULES_VERSION}))
        self.items.insert(2, (0.0, RecordKind.CONFIG_SNAPSHOT, build_config_snapshot(cluster)))
        self._expected, self.has_lists = {}, False

    # --- effects

    def _execute(self, effects):
        for effect in effects:
            if isinstance(effect, fx.GrantProbe):
                self.probe_grant = effect
        super()._execute(effects)

    def _execute_one(self, effect, now_s):
        if isinstance(effect, fx.StartLoad):
            self.has_lists = get_workload(effect.step.kind).pacing is not None
        match effect:
            case fx.StartLoad() if not self.has_lists:
                self._start_load(effect.step, now_s)
            case fx.WatchLoad() if self._is_loaded(now_s):
                for host in effect.hosts:
                    self.events.put(ev.LoadSeen(now_s, host, int(host in self.load.step.nodes), ()))
            case fx.CleanUp():
                self.events.put(ev.CleanupDone(now_s, True, ""))
            case _:
                super()._execute_one(effect, now_s)

    def _prove(self, hosts, *, kills):
        now_s = self.clock.now_s()
        loaded = self.load.step.nodes if self._is_loaded(now_s) else ()
        for host in hosts:
            if host not in loaded:
                super()._prove((host,), kills=kills)
                continue
            state = HostState.STOPPED if kills else HostState.SURVIVORS
            self.events.put(ev.HostProven(now_s, HostProof(host, state, int(kills), took_s=0.0)))
            if kills:
                self.load.to_s, self.load.was_killed = now_s, True
        if not kills and self.unchecked_memory_step is not None:
            self.events.put(ev.MemoryChecked(now_s, self.unchecked_memory_step, (), is_final=True))
            self.unchecked_memory_step = None

    # --- load

    def _start_load(self, step, now_s):
        ramp = self.plan.ramps.get(step.phase)
        level = ramp.levels[find_step_level(ramp, step)].value if ramp else 0.0
        # Two dry runs and the Job go through the proxy. A client's pod starts after its server's.
        pod_start_s = 3 * self.cluster.proxy_s + 1 / self.cluster.pod_starts_per_s + self.api.model.start_s
        from_s = now_s + len(step.nodes) * pod_start_s
        self.load = Load(step, level, from_s, from_s + step.warm_up_s + step.hold_s)
        if step.kind == api_spec.KIND:
            pods = api_spec.get_count(step.params, "pods")
            rate_per_s = min(level, pods * GENERATOR_LIMIT_PER_S)
            in_flight = api_spec.count_connections(step.params)
            self.load.generator = ApiGenerator(rate_per_s, self.cluster.api_limit_per_s, in_flight)
        if step.kind == "memory":
            self.unchecked_memory_step = step.index
        self.events.put(ev.LoadCreated(now_s, step.index))
        for node in step.nodes:
            self.events.put(ev.PodsChecked(now_s, step.index, node, ev.PodFinding.MARKED))

    def _is_loaded(self, at_s):
        return self.load is not None and self.load.from_s <= at_s < self.load.to_s

    def _finish_load(self, now_s):
        load, self.load = self.load, None
        if load.step.kind == "network":
            machines = [MachineIdentity(node, f"boot-{node}") for node in load.step.nodes]
            (fact,) = build_facts(NodeNetwork("", VIRTIO, CALICO, BUSY), *machines)
            self.record_fact(load.step.index, fact.topic, fact.data)
        for node in load.step.nodes:
            result = LoadResult(node, Verdict.PASS, self._measure_load(load))
            if load.was_killed:
                result = LoadResult(node, Verdict.UNKNOWN, problems=("exit code 137",))
            self.events.put(ev.LoadFinished(now_s, load.step.index, result))

    def _measure_load(self, load):
        cluster, step = self.cluster, load.step
        if load.generator is not None:
            return load.generator.build_metrics(self.api_model.error_share)
        if step.kind == "network":
            gbit = cluster.pod_gbit if step.params["path"] == "pod" else cluster.host_gbit
            return {"received_bps": gbit * 1e9 * self.rng.uniform(0.98, 1.02), "threads_count": step.params["streams"]}
        if step.kind == "disk":
            iops = min(load.level, 1 / cluster.fsync_mean_s)
            p99_s = self._compute_fsync_s(P99_DEVIATIONS)
            return {"write_iops": iops, "fdatasync_mean_s": cluster.fsync_mean_s, SYNC_TAIL_METRIC: p99_s}
        ramp = self.plan.ramps.get(step.phase)
        metric = ramp.rules.achieved_metric if ramp else ""
        return {metric: load.level} if metric else {}

    def _compute_cpu_contention(self, at_s):
        """Return 0 while half of the leader's cores are free, and 1 when none is."""
        if not self._is_loaded(at_s) or self.load.step.kind != "cpu" or LEADER not in self.load.step.nodes:
            return 0.0
        return max(0.0, 2 * self.load.level / self.cluster.cores - 1.0)

    # --- each second

    def _report_health(self, now_s):
        for host in self.plan.guarded:
            self.events.put(ev.GuardAcknowledged(now_s, host, "beat", 0.01))
        load_writes = WRITE_SHARE * self._serve_requests(now_s)
        for member in self.members:
            self._commit_writes(member, IDLE_WRITES_PER_S + (0.0 if member.name == BYSTANDER else load_writes), now_s)
        for sample in self._read_samples(now_s):
            if sample.source in self.plan.sources[sample.signal]:
                self.events.put(ev.SampleTaken(now_s, sample))
        if self.probe_grant is not None and now_s <= self.probe_grant.until_s:
            self.events.put(ev.ProbeMeasured(now_s, tuple(self._draw_probe_windows(now_s))))
        if self.load is not None and now_s >= self.load.to_s + RESULT_DELAY_S:
            self._finish_load(now_s)

    def _serve_requests(self, now_s):
        """Advance the API by a second, and return how many requests the generator sent."""
        self.slots, sent = [], 0.0
        for number in range(SLOTS_PER_S):
            at_s, utilization = now_s - 1.0 + number * SLOT_S, 0.0
            stall_s = self._compute_stall_s(at_s)
            if self._is_loaded(at_s) and self.load.generator is not None:
                utilization = self.load.generator.send_requests(self.api_model, self.queue_s, stall_s, 0.0)
            self.queue_s = self.api_model.advance_queue(self.queue_s, utilization, SLOT_S)
            cpu_wait_s = self.cluster.cpu_wait_s * self._compute_cpu_contention(at_s)
            median_s = self.api_model.compute_median_s(utilization) + cpu_wait_s
            self.slots.append(RequestSlot(median_s, self.queue_s + stall_s))
            sent += utilization * self.cluster.api_limit_per_s * SLOT_S
        return sent

    def _compute_stall_s(self, at_s):
        """Return what remains of a stall of all API servers."""
        return 0.0

    def _compute_fsync_s(self, deviations):
        sigma = self.cluster.fsync_sigma
        return self.cluster.fsync_mean_s * math.exp(sigma * deviations - sigma**2 / 2)

    def _commit_writes(self, member, writes_per_s, now_s):
        """The writes that arrive during one fsync share the next."""
        member.db_bytes += writes_per_s * BYTES_PER_WRITE
        while member.busy_until_s < now_s:
            took_s = self._compute_fsync_s(self.rng.gauss())
            member.add_fsyncs(1, took_s)
            member.busy_until_s += max(took_s, self.rng.expovariate(writes_per_s))

    def _read_samples(self, now_s):
        """The API servers' own metrics are not simulated, and no default gate reads them."""
        for server in CONTROL_PLANE:
            took_s = self._draw_latency_s(ProbeVerb.GET, self.slots[0])
            has_answered = took_s <= SCRAPE_DEADLINE_S
            yield Sample(now_s, READY_SIGNAL, server, 1.0 if has_answered else None)
            yield Sample(now_s, READYZ_SIGNAL, server, took_s if has_answered else None)
        if now_s % SCRAPE_PERIOD_S:
            return
        for member in self.members:
            yield from member.reader.read(now_s)
        for host in self.plan.guarded:
            contention = self._compute_cpu_contention(now_s) if host == LEADER else 0.0
            yield Sample(now_s, "psi_cpu_some_ratio", host, 0.05 + 0.6 * contention)
            yield Sample(now_s, "psi_io_full_ratio", host, 0.02)
            yield Sample(now_s, "psi_memory_full_ratio", host, 0.0)

    def _draw_latency_s(self, verb, slot):
        latency_s = self.cluster.proxy_s + slot.wait_s + slot.median_s * self.rng.lognormvariate(0.0, SIGMA)
        if verb is ProbeVerb.WRITE:
            for _ in range(FSYNCS_PER_WRITE):
                latency_s += self._compute_fsync_s(self.rng.gauss())
        return latency_s

    def _draw_probe_windows(self, now_s):
        rate_per_s = self.probe_grant.rate_per_s or self.plan.probe_rate_per_s
        for server, schedule in self.schedules.items():
            latencies_by_verb = {}
            for offset_s, due_verb in schedule.draw_second(rate_per_s, self.rng):
                verb = due_verb if self.probe_grant.may_write else ProbeVerb.GET
                latency_s = self._draw_latency_s(verb, self.slots[int(offset_s * SLOTS_PER_S)])
                latencies_by_verb.setdefault(verb, []).append(latency_s)
            for verb, latencies_s in latencies_by_verb.items():
                answered_s = [latency_s for latency_s in latencies_s if latency_s <= DEFAULT_OBJECTIVE.within_s]
                timeouts = len(latencies_s) - len(answered_s)
                yield ProbeWindow(server, verb, now_s - 1.0, now_s, count_by_bucket(answered_s), timeouts)


def simulate_command(cluster, command, folder, seed=1):
    """Return the report of a `stressor run` command."""
    plan = plan_command(cluster, command, folder)
    journal = build_journal(SuiteRun(cluster, plan, seed).run_to_end().items)
    header = replace(journal.header, cluster=plan.cluster, suite=plan.suite, argv=tuple(shlex.split(command)))
    return build_report(replace(journal, header=header))
