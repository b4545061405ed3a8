"""`stressor psi`: check, switch and measure the cost of container pressure (PSI) metrics."""

import sys
from pathlib import Path
from typing import Any

import click

from stressor.base.common.options import output_option
from stressor.base.common.parameters import Duration
from stressor.load.plan.suites import PHASE_FILE
from stressor.track.psi.options import (
    BOOT_LOADERS,
    CrossoverOptions,
    ExperimentOptions,
    MetricsSourceOptions,
    RebootOptions,
    build_options,
    duration_option,
    metrics_source_options,
    prometheus_options,
    reboot_options,
)
lazy from stressor.access.prometheus.client import create_prometheus_client
lazy from stressor.track.psi.cardinality import PsiCost
lazy from stressor.track.psi.collector import (
    collect_inventory_statuses,
    count_node_cgroups,
    open_selected_cluster,
    query_stored_counts,
)
lazy from stressor.track.psi.render import (
    ScrapeSetup,
    SeriesCounts,
    get_status_exit_code,
    render_estimate_json,
    render_estimate_text,
    render_relabel_snippet,
    render_status_json,
    render_status_text,
)

_TIMEOUT_OPTION = click.option(
    "--timeout",
    default=60.0,
    show_default=True,
    type=Duration(click.FloatRange(1.0)),
    help="Time limit for all nodes together, in seconds or like 2m. Raise it for about 1,000 nodes.",
)

_PODS_AND_CONTAINERS_MESSAGE = (
    "--pods and --containers must be given together. --containers is the number of cgroups that the kubelet "
    "reports per pod: 3 for a pod with one container"
)


@click.group()
def psi() -> None:
    """Check, switch and measure the cost of container pressure (PSI) metrics."""


@psi.command("status")
@click.option("--inventory", help="Path of the Ansible inventory (YAML). Default: $STRESSOR_INVENTORY.")
@_TIMEOUT_OPTION
@output_option
def status_command(inventory: str | None, timeout: float, output: str) -> None:
    """Show whether each node collects and exposes container PSI, and if not, why.

    Checks the kernel, boot argument, pressure files, cgroup version, KubeletPSI feature gate and the kubelet's
    series, over SSH and the API. Exits with 7 if a node does not expose PSI, and with 6 if that is unknown.

    \b
    Example:
      stressor psi status --inventory inventory.yaml
    """
    results = collect_inventory_statuses(inventory, timeout)
    sys.stdout.write(render_status_json(results) if output == "json" else render_status_text(results))
    sys.stdout.flush()
    sys.exit(int(get_status_exit_code(results)))


@psi.command("relabel")
@click.option(
    "--for",
    "setup",
    type=click.Choice(["prometheus", "servicemonitor", "openshift"]),
    required=True,
    help="How the kubelet scrape is configured.",
)
def relabel_command(setup: str) -> None:
    """Print a relabeling rule that drops redundant PSI series.

    It drops the series of pod cgroups and sandboxes, and keeps those of containers, the node, slices and services.
    Paste the YAML into your configuration; nothing is applied.
    """
    sys.stdout.write(render_relabel_snippet(ScrapeSetup(setup)))


_SWITCH_OPTIONS = reboot_options("openshift", "kubelet")
_DRY_RUN_OPTION = click.option("--dry-run", is_flag=True, help="Inspect the hosts and show what --confirm would do.")


@psi.command("enable")
@_SWITCH_OPTIONS
@_DRY_RUN_OPTION
@output_option
def enable_command(**params: Any) -> None:
    """Print how to enable PSI, or enable it with --confirm.

    One host at a time is drained, rebooted with psi=1, verified and uncordoned, and only while all nodes and etcd are
    healthy. For OpenShift and the KubeletPSI feature gate, the steps are only printed. Exits with 3 if refused before
    any change, and with 7 if stopped partway.
    """
    _switch_or_print(params, on=True)


@psi.command("disable")
@_SWITCH_OPTIONS
@_DRY_RUN_OPTION
@output_option
def disable_command(**params: Any) -> None:
    """Print how to disable PSI, or disable it with --confirm.

    It works like `enable`. Without PSI, stressor's gates and guards cannot detect stalls.
    """
    _switch_or_print(params, on=False)


def _switch_or_print(params: dict[str, Any], *, on: bool) -> None:
    target = build_options(RebootOptions, params)
    if target.confirm is None and not params["dry_run"]:
        from stressor.track.psi.render import PsiPlatform, render_switch_snippet

        if params["output"] == "json":
            raise click.UsageError("-o json needs --dry-run or --confirm")
        sys.stdout.write(render_switch_snippet(PsiPlatform(target.platform), on=on))
        return
    if target.platform not in BOOT_LOADERS:
        raise click.UsageError(f"--for {target.platform} can only be printed, not applied")
    if target.confirm is not None and params["dry_run"]:
        raise click.UsageError("--dry-run and --confirm cannot be combined")
    from stressor.track.psi.reboot.service import run_and_exit, switch_psi

    run_and_exit(lambda: switch_psi(target, on=on), params["output"])


@psi.command("crossover")
@reboot_options()
@click.option(
    "--blocks", type=click.IntRange(1, 20), help="Number of blocks.  [default: the fewest that can detect an effect]"
)
@duration_option("--washout", "5m", "Wait between the last reboot and the measurement.")
@duration_option("--hold", "10m", "How long to measure the CPU usage of the hosts' normal workload.")
@click.option(
    "--loops",
    type=click.IntRange(0),
    default=500_000,
    show_default=True,
    help="Round trips of `perf bench sched pipe`; 0 skips it.",
)
@click.option(
    "--probe",
    "probes",
    multiple=True,
    metavar="NAME=COMMAND",
    help="Run COMMAND as root for at most 60 s. Its last line must be a number. Repeatable.",
)
@click.option("--repeats", type=click.IntRange(1, 100), default=5, show_default=True, help="Runs of each benchmark.")
@click.option("--seed", type=click.IntRange(0), help="Seed for the random assignment of hosts.  [default: random]")
@output_option
def psi_crossover_command(**params: Any) -> None:
    """Measure the kernel overhead of PSI with a crossover experiment.

    Two groups of workers swap the setting by rebooting, and each host ends in its original state. Without --confirm,
    only the plan is shown. Exits with 0 if the experiment could detect an effect (the result says whether it did), 6 if
    it could not, and 7 if stopped partway.
    """
    from stressor.track.psi.crossover.service import run_psi_crossover
    from stressor.track.psi.reboot.service import run_and_exit

    options = build_options(RebootOptions, params), build_options(CrossoverOptions, params)
    run_and_exit(lambda: run_psi_crossover(*options), params["output"])


@psi.command("experiment")
@reboot_options()
@metrics_source_options
@click.option("--load", type=PHASE_FILE, metavar="PHASEFILE", help="Phase file to run in both periods.")
@duration_option("--settle", "1h", "Wait before each of the two periods.")
@duration_option("--observe", "2h5m", "Length of each period. With --load, the hold of its last phase is used.")
@output_option
def experiment_command(**params: Any) -> None:
    """Measure what PSI costs Prometheus and the kubelets.

    Observes the cluster, enables PSI and observes it again. PSI stays enabled. Without --confirm, only the plan is
    shown. Exits with 6 if data is missing or something else may explain the difference, and with 7 if stopped partway.
    """
    from stressor.track.psi.experiment.service import run_psi_experiment
    from stressor.track.psi.reboot.service import run_and_exit

    target, source = build_options(RebootOptions, params), build_options(MetricsSourceOptions, params)
    run_and_exit(lambda: run_psi_experiment(target, source, build_options(ExperimentOptions, params)), params["output"])


@psi.command("compare")
@click.option("--before", required=True, metavar="SPAN", help="Period without PSI: START/END, or a run.")
@click.option("--after", required=True, metavar="SPAN", help="Period with PSI: START/END, or a run.")
@metrics_source_options
@output_option
def compare_command(before: str, after: str, **params: Any) -> None:
    """Compare Prometheus data from before and after PSI was enabled.

    Prints the table of `experiment` and changes nothing. Write times like 2026-08-31T10:00:00Z. Exits with 6 if data is
    missing or something else may explain the difference.
    """
    from stressor.track.psi.experiment.service import compare_periods
    from stressor.track.psi.reboot.service import run_and_exit

    run_and_exit(lambda: compare_periods(build_options(MetricsSourceOptions, params), before, after), params["output"])


@psi.command("estimate")
@click.option("--pods", type=click.IntRange(1), help="Estimate for this many pods, without querying a cluster.")
@click.option(
    "--containers",
    type=click.IntRange(1),
    help="With --pods: cgroups that the kubelet reports per pod (3 for one container).",
)
@click.option("--metrics", type=click.IntRange(1), default=6, show_default=True, help="Series per cgroup.")
@click.option(
    "--churned",
    type=click.IntRange(0),
    help="Other series that node reboots recreate: about prometheus_tsdb_head_series, or more if pods move "
    "several times.",
)
@prometheus_options(required=False)
@click.option("--inventory", help="Inventory of the cluster to query. Default: $STRESSOR_INVENTORY.")
@click.option("--kubeconfig", help="Kubeconfig to use instead of an inventory. With neither, kubectl's is used.")
@click.option("--context", help="Kubeconfig context.")
@_TIMEOUT_OPTION
@output_option
def estimate_command(
    pods: int | None,
    containers: int | None,
    metrics: int,
    churned: int | None,
    url: str | None,
    prometheus_proxy: bool,
    token_file: Path | None,
    ca_file: Path | None,
    inventory: str | None,
    kubeconfig: str | None,
    context: str | None,
    timeout: float,
    output: str,
) -> None:
    """Estimate the number of container_pressure_* series and their memory.

    The counts come from the cluster's kubelets, from --pods and --containers, or from --prometheus, which also
    gives the series that may churn. Prints three estimates with formula and source: steady state, the peak
    during reboots, and the largest observed.

    \b
    Example:
      stressor psi estimate --pods 500 --containers 3
    """
    stored = None
    if url is not None:
        server = create_prometheus_client(url, token_file, ca_file, prometheus_proxy)
        stored, head_series = query_stored_counts(server, timeout)
        churned = head_series if churned is None else churned
    if pods is not None and containers is not None:
        counts = SeriesCounts(metrics, pods=pods, containers=containers)
    elif pods is not None or containers is not None:
        raise click.UsageError(_PODS_AND_CONTAINERS_MESSAGE)
    elif stored is not None:
        counts = SeriesCounts(metrics, stored=stored)
    else:
        kube = open_selected_cluster(inventory, kubeconfig, context)
        counts = SeriesCounts(metrics, count_node_cgroups(kube, timeout))
    render = render_estimate_json if output == "json" else render_estimate_text
    sys.stdout.write(render(counts, PsiCost(counts.series, churned)))
