"""`stressor plan`: show what `stressor run` would do."""

import os
import sys
import time
from dataclasses import replace
from pathlib import Path

import click

from stressor.common.checks import CheckFinding, CheckLevel, make_unknown_finding
from stressor.common.options import Duration, output_option
from stressor.config.settings import ELECTION_TIMEOUT_S
from stressor.controller import schedule
from stressor.controller.etcd_coverage import list_coverage_gaps
from stressor.errors import ConfigError, KubeError
from stressor.plan import render as plan_render
from stressor.plan import service
from stressor.plan.drift import PlannedCluster, detect_cluster_drift
from stressor.plan.plan_file import PlanFile, write_plan
from stressor.plan.service import PlanOptions, PlanSource, has_soak_phase, list_storage_kinds, load_plan_source
from stressor.plan.suites import PHASE_FILE
from stressor.state.known_clusters import read_uid_unless_pinned
from stressor.state.lifeline import get_state_dir
from stressor.state.protection import describe_protection
from stressor.storage import isolation
from stressor.workloads.registry import WORKLOADS


@click.command()
@click.argument(
    "phasefile", type=PHASE_FILE, help="Phase file, saved plan, or the name of a built-in suite such as smoke or cpu."
)
@click.option("--inventory", help="Ansible inventory (YAML). Default: $STRESSOR_INVENTORY or stressor.yaml.")
@click.option("--image", help="Load image. Default: stressor_load_image in the inventory.")
@click.option(
    "--election-timeout",
    type=Duration(),
    help=f"etcd election timeout, in seconds or like 500ms. Default: {ELECTION_TIMEOUT_S:g}s.",
)
@click.option("--phases", metavar="NAME,NAME", help="Plan only these phases, in file order.")
@click.option("--max-duration", metavar="DURATION", help="Refuse a plan whose worst case is longer than this, like 2h.")
@click.option("--levels-from", multiple=True, metavar="RUN", help="Set the soak load from the results of RUN.")
@click.option("--dry-run", type=click.Choice(["server"]), help="Also check the plan against the API (read-only).")
@click.option("--out", type=click.Path(path_type=Path), help="Save the plan to a file for `stressor run`.")
@click.option("--force", is_flag=True, help="Let --out replace an existing plan file.")
@output_option
def plan(
    phasefile: Path,
    inventory: str | None,
    image: str | None,
    election_timeout: float | None,
    phases: str | None,
    max_duration: str | None,
    levels_from: tuple[str, ...],
    dry_run: str | None,
    out: Path | None,
    force: bool,
    output: str,
) -> None:
    """Show what a run would do: objects, nodes, resource limits, privileges, gates and deadlines.

    No host is contacted, and only --dry-run=server reads the API. If a run would be refused, the exit
    code is 3 and no plan file is written. Storage isolation is checked later, by `stressor run`.

    \b
    Example:
      stressor plan cpu --dry-run=server --out cpu.plan
    """
    options = PlanOptions(inventory, image, election_timeout, phases, max_duration, levels_from)
    source = load_plan_source(phasefile, options, os.environ)
    findings: tuple[CheckFinding, ...] = ()
    cluster = source.planned_cluster
    if dry_run is not None:
        findings, cluster = _check_against_server(source)
    preview = _build_preview(source, options, findings, cluster)
    if out is not None and not preview.is_refused:
        write_plan(out, _build_plan_file(source, cluster), force=force)
        preview = replace(preview, written_to=str(out))
    render = plan_render.render_plan_json if output == "json" else plan_render.render_plan_text
    click.echo(render(preview), nl=False)
    sys.exit(int(preview.exit_code))


def _check_against_server(source: PlanSource) -> tuple[tuple[CheckFinding, ...], PlannedCluster | None]:
    """Check the plan against the API. An unreachable API gives a single FAIL."""
    # Imported here because urllib3 opens a socket on import, and an offline plan must open none.
    from stressor.cluster.connect import open_cluster

    try:
        kube = open_cluster(source.inventory)
        cluster = service.fetch_cluster_state(kube)
    except (ConfigError, KubeError) as error:
        remedy = "check stressor_kubeconfig, the context and the server"
        return (
            make_unknown_finding(
                service.CLUSTER_CHECK, "", CheckLevel.FAIL, str(error), remedy, code="api-unreachable"
            ),
        ), None
    known_uid = read_uid_unless_pinned(get_state_dir(os.environ), source.inventory)
    return service.check_plan_on_server(source.plan, source.inventory, kube, known_uid), cluster


def _build_preview(
    source: PlanSource, options: PlanOptions, findings: tuple[CheckFinding, ...], cluster: PlannedCluster | None
) -> plan_render.PlanPreview:
    storage = isolation.touches_storage(source.suite, list_storage_kinds())
    needs_bystanders = storage or has_soak_phase(source.suite)
    bystander_errors = isolation.check_bystanders_declared(source.inventory) if needs_bystanders else ()
    cluster_changes = detect_cluster_drift(source.planned_cluster, cluster) if cluster is not None else ()
    gaps = list_coverage_gaps(source.inventory)
    errors = (
        *describe_protection(source.inventory.cluster, source.inventory.hosts),
        *schedule.validate_plan(source.plan),
        *gaps,
        *(error for workload in WORKLOADS for error in workload.validate_plan(source.plan, source.inventory)),
        *source.duration_errors,
        *bystander_errors,
        *map(str, cluster_changes),
    )
    return plan_render.PlanPreview(
        plan=source.plan,
        inventory=source.inventory,
        source=source.path,
        errors=tuple(dict.fromkeys(errors)),
        storage=storage,
        args=options.to_args(),
        findings=findings,
        cluster=cluster,
        notes=source.notes,
    )


def _build_plan_file(source: PlanSource, cluster: PlannedCluster | None) -> PlanFile:
    return PlanFile(
        written_unix_s=time.time(),
        phasefile=source.phasefile,
        inventory_path=source.inventory_path,
        phases=source.phases,
        max_duration_s=source.max_duration_s,
        inputs=replace(source.inputs, cluster=cluster),
        levels_from=source.levels_from,
    )
