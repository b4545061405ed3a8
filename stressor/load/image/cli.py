"""The `stressor image` commands."""

import os
import signal
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import click

from stressor.access.config.settings import load_settings
from stressor.base import wire
from stressor.base.common.excluded_nodes import describe_excluded_nodes
from stressor.base.common.options import image_file_option, output_option
from stressor.base.common.process import handle_signals, print_stderr
from stressor.base.common.run_options import RunOptions
from stressor.base.common.startup import announce_startup
from stressor.base.common.text import RULE, escape_unprintable, format_row, render_json_document
from stressor.base.errors import ConfigError, ExitCode, Refused
from stressor.base.model.hosts import ExcludedNode
from stressor.load.image.builder import BUILDERS, VEGETA_SUFFIX, find_local_base, select_builder
from stressor.load.image.model import DEFAULT_RATE_BYTES, LoadResult, LoadStatus
from stressor.load.image.parse import MIB
from stressor.load.plan.suites import PHASE_FILE

_builder_option = click.option(
    "--builder", type=click.Choice(BUILDERS), help="Program that builds and stores images. Default: one that works."
)
_ARCHITECTURES = click.Choice(("amd64", "arm64", "ppc64le", "s390x"))


@click.group("image")
def image_group() -> None:
    """Build the load image and deliver it to the nodes, with or without a registry.

    `stressor preflight --prepare` builds and loads it if necessary.

    \b
    Example:
      stressor image load
    """


@image_group.command()
@click.option("--image", help="Name of the result. Default: the local name that runs use if no image is set.")
@click.option("--base", help="Debian base: an image name, or a root filesystem as a directory or tarball.")
@click.option("--arch", type=_ARCHITECTURES, help="Architecture of the nodes. Default: this machine's.")
@click.option("--force", is_flag=True, help="Build even if the image is up to date, without cached layers.")
@click.option("--with-vegeta", is_flag=True, help="Fail if vegeta cannot be built, and end the tag in -vegeta.")
@click.option(
    "--output",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Also write the image, with vegeta, to this .tar.gz file for --image-file, and its checksum beside it.",
)
@_builder_option
def build(
    image: str | None,
    base: str | None,
    arch: str | None,
    force: bool,
    with_vegeta: bool,
    output: Path | None,
    builder: str | None,
) -> None:
    """Build the load image on this machine, and print its name.

    It includes vegeta, for API load from pods, if a Go module proxy can be reached.

    \b
    Example:
      stressor image build --base ./trixie-rootfs
      stressor image build --output stressor-load.tar.gz
    """
    with announce_startup():
        from stressor.access.config.load_image import compute_default_image
        from stressor.load.image.build import (
            build_if_needed,
            export_checked_image,
            get_local_architecture,
            require_new_file,
            require_tagged_name,
            save_archive,
        )

    # A file always has vegeta, and is imported only under the default name.
    name = image or compute_default_image() + (VEGETA_SUFFIX if with_vegeta and output is None else "")
    require_tagged_name(name)
    if base is not None:
        find_local_base(base)
    if output is not None:
        require_new_file(output)
    architecture, needs_vegeta = arch or get_local_architecture(), with_vegeta or output is not None
    selected = select_builder(builder, name)
    if not build_if_needed(
        selected, name, architecture, print_stderr, base=base, force=force, with_vegeta=needs_vegeta
    ):
        print_stderr(f"{name} is up to date")
    with export_checked_image(selected, name, architecture) as archive:
        if output is not None:
            save_archive(archive, output)
            print_stderr(
                f"wrote {output} for {architecture}; to use it: stressor preflight --prepare --image-file FILE"
            )
    click.echo(name)


@image_group.command()
@click.argument("target", help="Name in the registry: REGISTRY/NAME:TAG.")
@click.option("--image", help="Local image to push. Default: the default image, which is built if necessary.")
@click.option(
    "--authfile",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Docker config file with the registry's password. Default: the builder's own login.",
)
@click.option("--no-tls-verify", is_flag=True, help="Allow plain HTTP and unverified certificates.")
@click.option(
    "--arch", type=_ARCHITECTURES, help="Architecture of the nodes. Default: the built image's, or this machine's."
)
@_builder_option
def push(
    target: str, image: str | None, authfile: Path | None, no_tls_verify: bool, arch: str | None, builder: str | None
) -> None:
    """Push the load image to a registry as TARGET, and print that name.

    \b
    Example:
      stressor image push registry.example/stressor-load:1
    """
    with announce_startup():
        from stressor.access.config.load_image import compute_default_image
        from stressor.access.kube.images import is_local_image, parse_reference
        from stressor.load.image.build import (
            build_if_needed,
            export_checked_image,
            get_local_architecture,
            require_tagged_name,
        )

    name = image or compute_default_image()
    require_tagged_name(name)
    require_tagged_name(target)
    if parse_reference(target).is_short or is_local_image(target):
        raise ConfigError((f"{target} names no registry: use REGISTRY/NAME:TAG",))
    selected = select_builder(builder, name)
    stored = selected.inspect_image(name)
    # An earlier `image build --arch` has chosen, unless this command does.
    architecture = arch or (get_local_architecture() if stored is None else stored.architecture)
    if stored is None or stored.architecture != architecture:
        if name != compute_default_image():
            command = f"stressor image build --image {name} --arch {architecture}"
            message = f"REFUSED: {selected.program} has no image {name} for {architecture}. Run: {command}"
            raise Refused(message, code="image-not-built")
        build_if_needed(selected, name, architecture, print_stderr)
    with export_checked_image(selected, name, architecture):
        selected.push_image(name, target, auth_file=authfile, verify_tls=not no_tls_verify)
    print_stderr(f"pushed {name} for {architecture} nodes; to use it, set stressor_load_image: {target}")
    click.echo(target)


@image_group.command()
@click.argument("phasefile", required=False, type=PHASE_FILE, help="Phase file, saved plan, or a built-in suite.")
@click.option("--inventory", help="Ansible inventory file (YAML). Default: $STRESSOR_INVENTORY.")
@click.option("--image", help="Image to load. Default: the one that a run would use.")
@image_file_option
@click.option("--host", multiple=True, metavar="NAME", help="Inventory host to load it on. Repeatable.")
@click.option(
    "--rate",
    type=click.IntRange(1, 10_000),
    default=DEFAULT_RATE_BYTES // MIB,
    show_default=True,
    metavar="MIB",
    help="Limit of the stream into a node's runtime, in MiB per second.",
)
@_builder_option
@output_option
def load(
    phasefile: Path | None,
    inventory: str | None,
    image: str | None,
    image_file: str | None,
    host: tuple[str, ...],
    rate: int,
    builder: str | None,
    output: str,
) -> None:
    """Import the load image into each node's container runtime over SSH.

    It goes to the load nodes of PHASEFILE, or else to the workers, one at a time. A breach of etcd's gates stops it.
    Departed and Windows workers are passed over. The default image is built first, unless a file has it.

    Exit codes: 0 every node has the image; 99 a gate or an abort stopped the import; 4 a node failed.

    \b
    Example:
      stressor image load cpu
    """
    with announce_startup():
        from stressor.access.config.load_image import override_image_file, select_load_image
        from stressor.access.inventory.loader import open_inventory
        from stressor.access.ssh.connect import connect_with_fallback
        from stressor.access.state.protection import refuse_protected
        from stressor.load.image.build import require_tagged_name
        from stressor.load.image.load import ImageLoader
        from stressor.load.image.service import ImageTargets, fetch_load_nodes, list_load_hosts, select_image_targets
        from stressor.load.plan.service import load_plan_source
        from stressor.safety.cluster.connect import open_cluster
        from stressor.safety.cluster.identity import verify_cluster_identity
        from stressor.safety.cluster.lifeline_update import publish_inventory
        from stressor.safety.discovery.service import refresh_discovery

    if phasefile is not None and host:
        raise click.UsageError("PHASEFILE and --host cannot be used together")
    settings = load_settings(os.environ, inventory_flag=inventory, flags={"image": image})
    source = None if phasefile is None else load_plan_source(phasefile, RunOptions(inventory, image), os.environ)
    if source is None:
        cluster, plan, timeout_s = open_inventory(settings.inventory_path), None, settings.election_timeout_s
    else:
        cluster, plan, timeout_s = source.inventory, source.plan, source.election_timeout_s
    # `stressor abort` needs the lifeline file to stop the import.
    publish_inventory(settings.state_dir, cluster)
    refuse_protected(cluster.cluster, cluster.hosts)
    name = select_load_image(settings.image, cluster) if plan is None else plan.image
    require_tagged_name(name)
    if source is None and not (host or list_load_hosts(cluster, None)):
        raise Refused("REFUSED: the inventory has no worker; name nodes with --host", code="no-worker-nodes")
    kube = open_cluster(cluster)
    verify_cluster_identity(settings.state_dir, cluster, kube)
    targets = ImageTargets(host) if host else select_image_targets(cluster, source, RunOptions(inventory, image), kube)
    nodes = fetch_load_nodes(cluster, targets.hosts, kube)
    discovery = refresh_discovery(cluster, settings.state_dir, connect_with_fallback)
    loader = ImageLoader(
        override_image_file(discovery.inventory, image_file),
        kube,
        nodes,
        name,
        timeout_s,
        print_stderr,
        builder,
        rate * MIB,
    )
    echo, results = partial(click.echo, err=output != "text"), list[LoadResult]()
    with handle_signals(dict.fromkeys((signal.SIGTERM, signal.SIGHUP), signal.default_int_handler)):
        for result in loader.load_on_nodes():
            results.append(result)
            label = "PASS" if result.has_image else "SKIP" if result.status is LoadStatus.SKIPPED else "FAIL"
            echo("\n".join(format_row(label, escape_unprintable(f"{result.host}: {result.detail}"))))
    sys.exit(int(_print_summary(name, results, targets.excluded_nodes, output)))


def _print_summary(
    image: str, results: Sequence[LoadResult], excluded_nodes: Sequence[ExcludedNode], output: str
) -> ExitCode:
    present = sum(result.has_image for result in results)
    verdict, code = ("pass", ExitCode.PASS) if present == len(results) else ("unknown", ExitCode.UNVERIFIED_HOSTS)
    if any(result.status is LoadStatus.STOPPED for result in results):
        verdict, code = "stopped", ExitCode.BREACH
    if output == "text":
        if excluded_nodes:
            click.echo("\n".join(format_row("EXCLUDED", describe_excluded_nodes(excluded_nodes))))
        click.echo("\n".join((RULE, *format_row("IMAGE", f"{image} is on {present} of {len(results)} nodes"))))
    else:
        fields: dict[str, object] = {"image": image, "nodes": [wire.to_dict(result) for result in results]}
        if excluded_nodes:
            fields["excluded_nodes"] = [wire.to_dict(node) for node in excluded_nodes]
        click.echo(render_json_document(verdict, code, None, fields), nl=False)
    return code
