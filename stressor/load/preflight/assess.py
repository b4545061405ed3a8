"""What is known about a cluster's readiness without load, for `preflight --assess` and before an assessed run."""

import json
import math
import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import replace

from stressor.access.ssh.base import Remote
from stressor.base.common.checks import CheckLevel
from stressor.base.common.need import NeedLoad
from stressor.base.common.run_options import RunOptions
from stressor.base.common.text import NextStep, format_next_step, format_row
from stressor.base.common.verdict import exit_code_to_verdict
from stressor.base.errors import ConfigError, KubeError
from stressor.base.model.hosts import Host, Inventory
from stressor.base.model.signals import Sample
from stressor.engine.controller.quorum import list_etcd_hosts
from stressor.engine.journal.writer import encode_value
from stressor.engine.signals.sampler import EtcdReader, build_etcd_scraper
from stressor.load.preflight import service
from stressor.load.preflight.cluster_facts import build_cluster_facts
from stressor.load.preflight.render import PreflightResult, render_preflight_json, render_preflight_text
from stressor.measure.report.formats.assessment_text import render_assessment_lines
from stressor.measure.report.model import ClusterFacts, IdleFsyncFact, Requirements
from stressor.measure.report.results.assessment.commands import Commands
from stressor.measure.report.results.assessment.etcd_disk import pool_fsyncs
from stressor.measure.report.results.assessment.evidence import build_hold_command
from stressor.measure.report.results.assessment.judge import assess_idle_cluster
from stressor.measure.report.results.assessment.model import ASSESS_COMMAND, Assessment, Readiness, Status
from stressor.measure.report.results.search.bottleneck import summarize_fsyncs
from stressor.safety.cluster.checks import PIN_CHECK
from stressor.safety.cluster.config_collector import ConfigCollector
from stressor.safety.cluster.connect import API_DEADLINE_S, open_cluster

WATCH_S = 20.0
"""Leases alone make etcd write once or twice a second. That shows a slow disk in seconds, but not always a fast one."""
SCRAPE_PERIOD_S = 2.0
"""As in a run, so that a scrape's p99 means the same."""
_MAX_MEMBERS = 16


def start_fsync_watch(inventory: Inventory, connect: Callable[[Host], Remote]) -> Future[tuple[IdleFsyncFact, ...]]:
    """Watch the cluster's own etcd members beside the checks."""
    members = [host for host in list_etcd_hosts(inventory.hosts) if host.etcd_metrics_url]
    scrapes = {host.name: build_etcd_scraper(host, connect) for host in members}
    future = Future[tuple[IdleFsyncFact, ...]]()

    def watch_members() -> None:
        try:
            future.set_result(watch_fsyncs(scrapes))
        except Exception as error:  # noqa: BLE001  thread entry point: the caller waits for a result
            future.set_exception(error)

    # A refusal must not wait for the watch.
    threading.Thread(target=watch_members, name="idle-fsyncs", daemon=True).start()
    return future


def watch_fsyncs(
    scrapes: Mapping[str, Callable[[float], bytes]],
    sleep: Callable[[float], None] = time.sleep,
    now_s: Callable[[], float] = time.monotonic,
) -> tuple[IdleFsyncFact, ...]:
    """Scrape until each member's disk can be judged, or for WATCH_S."""
    readers = [EtcdReader(name, scrape, math.inf) for name, scrape in scrapes.items()]
    samples, end_s = list[Sample](), now_s() + WATCH_S
    with ThreadPoolExecutor(_MAX_MEMBERS) as pool:
        while True:
            for member_samples in pool.map(lambda reader: reader.read(now_s()), readers):
                samples += member_samples
            fsyncs = summarize_fsyncs(samples, scrapes)
            disks = pool_fsyncs(fsyncs)
            is_judged = all(disk.status is not Status.NOT_MEASURED for disk in disks)
            if is_judged or now_s() >= end_s:
                return fsyncs
            sleep(SCRAPE_PERIOD_S)


def assess_preflight(
    request: service.PreflightRequest,
    run_checks: Callable[[service.PreflightRequest], PreflightResult],
    requirements: Requirements,
    options: RunOptions,
) -> tuple[PreflightResult, Assessment | None]:
    """Run the checks and assess the cluster. Without its nodes there is no assessment, and the checks say why."""
    inventory, collector = request.inventory, ConfigCollector()
    if request.name_conflict is not None:
        return run_checks(request), None
    fsyncs = start_fsync_watch(inventory, request.discovery.connect)
    result = run_checks(replace(request, config_collector=collector))
    if any(finding.check == PIN_CHECK and finding.level is CheckLevel.FAIL for finding in result.findings):
        return result, None
    try:
        nodes = open_cluster(inventory).copy_with_throttling_allowance().list_nodes(deadline_s=API_DEADLINE_S)
    except ConfigError, KubeError:
        if result.verdict is CheckLevel.FAIL:
            return result, None
        raise
    facts = build_cluster_facts(request.readings, inventory, "", nodes, collector.close(inventory, nodes))
    return result, assess_facts(inventory, facts, fsyncs.result(), requirements, options)


def assess_facts(
    inventory: Inventory,
    facts: ClusterFacts,
    fsyncs: tuple[IdleFsyncFact, ...],
    requirements: Requirements,
    options: RunOptions,
) -> Assessment:
    return assess_idle_cluster(
        inventory.cluster, facts, fsyncs, requirements, is_managed=inventory.workers_only, options=options
    )


def render_assessed_text(
    result: PreflightResult, assessment: Assessment, options: RunOptions, *, show_all: bool
) -> str:
    """`show_all` puts the checks first, and shows the remarks."""
    lines = render_assessment_lines(assessment if show_all else replace(assessment, remarks=()), verbose=True)
    if result.verdict is CheckLevel.FAIL and not show_all:
        lines += format_row("NOTE", f"a run would be refused; `{options.format_check_command()}` says why")
    lines += format_next_step(NextStep(_choose_next_command(result, assessment, options)))
    return (render_preflight_text(result, show_all=True) if show_all else "") + "\n".join(lines) + "\n"


def render_assessed_json(result: PreflightResult, assessment: Assessment, options: RunOptions) -> str:
    """Render preflight's document with the assessment. Its verdict and exit code are the assessment's."""
    document = json.loads(render_preflight_json(result))
    document["verdict"] = exit_code_to_verdict(assessment.exit_code)
    document["exit_code"] = assessment.exit_code
    document["next_command"] = _choose_next_command(result, assessment, options)
    document["next_prerequisite"] = None
    document["assessment"] = encode_value(assessment)
    return json.dumps(document, indent=2) + "\n"


def _choose_next_command(result: PreflightResult, assessment: Assessment, options: RunOptions) -> str:
    if assessment.verdict is Readiness.NOT_READY:
        return Commands((), options).add_options(ASSESS_COMMAND)
    if result.verdict is CheckLevel.FAIL:
        return options.format_check_command()
    return Commands((), options).add_options(build_hold_command(is_managed=result.workers_only))


def render_early_answer(assessment: Assessment) -> list[str]:
    """Say before a run's first load what is already known. The run goes on, so this has no exit code."""
    unmet = tuple(row for row in assessment.requirements if row.status is Status.NOT_MET)
    lines = render_assessment_lines(replace(assessment, requirements=unmet, scope="", remarks=()))[1:]
    text = f"{assessment.verdict}, before any load; the tests now start"
    if any(row.code in NeedLoad and row.status is Status.NOT_MET for row in assessment.requirements):
        text = f"{assessment.verdict}, before any load: the need cannot fit; the tests now start, and hold what fits"
    return [*format_row("SO FAR", text), *lines, ""]
