"""The options that `lab up`, `lab build` and `demo` share."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from stressor.lab.paths import BINARIES_VARIABLE
from stressor.lab.versions import DEFAULT_ETCD, DEFAULT_KUBERNETES, ETCD_RELEASES, KUBERNETES_VERSIONS


def add_version_options[F: Callable[..., Any]](function: F) -> F:
    """Add the parameters `kubernetes_version`, `etcd_version` and `binaries`, each None unless it is given."""
    kubernetes_option = click.option(
        "--kubernetes-version",
        type=click.Choice(KUBERNETES_VERSIONS),
        help=f"Minor version of Kubernetes. Default: the running lab's, or {DEFAULT_KUBERNETES}.",
    )
    etcd_option = click.option(
        "--etcd-version",
        type=click.Choice(list(ETCD_RELEASES)),
        help=f"Minor version of etcd. Default: the running lab's, or {DEFAULT_ETCD}.",
    )
    binaries_option = click.option(
        "--binaries",
        type=click.Path(exists=True, file_okay=False, resolve_path=True, path_type=Path),
        help="Directory with kubeadm, kubectl, kubelet, kube-apiserver, kube-controller-manager and kube-scheduler. "
        f"Default: ${BINARIES_VARIABLE}, or else they are downloaded from conda-forge or compiled.",
    )
    return kubernetes_option(etcd_option(binaries_option(function)))
