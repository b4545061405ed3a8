"""Check that the load image is present on each load node, or can be pulled.

The API only knows what kubelets report. Load refuses to start more than 60 s after its Job was created, so a slow pull
can prevent it.
"""

from collections.abc import Iterator, Mapping

from stressor.access.kube.images import (
    DEFAULT_REGISTRY,
    ImageReference,
    has_image,
    is_local_image,
    is_valid_image_name,
    parse_reference,
)
from stressor.access.kube.model import NodeImages
from stressor.base.common.checks import Check, CheckFinding

IMAGES_CHECK = "images"
_IMAGES = Check(IMAGES_CHECK)
MAX_LISTED_IMAGES = 50
"""The kubelet's default nodeStatusMaxImages: it reports the largest images only."""


def check_images(
    image: str, pull_policy: str, nodes: Mapping[str, NodeImages], in_runtime: Mapping[str, bool] | None = None
) -> tuple[CheckFinding, ...]:
    """Return a finding for each of `nodes` (by inventory host), or one FAIL for an invalid image name.

    FAIL if the image is missing and cannot be pulled. WARN if it would be pulled or the node's list is incomplete.
    `in_runtime` has the answers of the container runtimes, which outrank the Node's status.
    """
    if not is_valid_image_name(image):
        text = f"{image!r} is not a valid image name"
        return (_IMAGES.fail(text, "set stressor_load_image: REGISTRY/NAME:TAG", code="image-name-invalid"),)
    if not nodes:
        remedy = "check status.images in `kubectl get nodes --output yaml`"
        return (_IMAGES.fail_unknown("no load node reports its images", remedy, code="node-images-unknown"),)
    answers = in_runtime or {}
    return tuple(_check_node_image(image, pull_policy, host, node, answers.get(host)) for host, node in nodes.items())


def mark_missing_on_spare_node(finding: CheckFinding) -> CheckFinding:
    """Turn a missing image into advice, for a node that `--prepare` left out because no planned load needs it."""
    if finding.code != "image-missing":
        return finding
    remedy = "before a suite loads this node, run `stressor preflight --prepare PHASEFILE`"
    return _IMAGES.warn("the load image has not been imported here", remedy, finding.host, code="image-not-imported")


def _check_node_image(image: str, policy: str, host: str, node: NodeImages, in_runtime: bool | None) -> CheckFinding:
    reference = parse_reference(image)
    is_present = has_image(image, node.names) if in_runtime is None else in_runtime
    if is_present and policy != "Always":
        return _IMAGES.ok(f"{image} is present", host)
    if is_present:
        text = f"{image} is present, but each start contacts its registry ({policy})"
        return _IMAGES.warn(text, "use imagePullPolicy: IfNotPresent", host, code="image-pulled-always")
    if in_runtime is None and (node.listed == 0 or node.listed >= MAX_LISTED_IMAGES):
        reason = f"{image} is not among the {node.listed} images that the node lists, but the list may be incomplete"
        return _IMAGES.warn_unknown(reason, "run `crictl images` on the node", host, code="image-presence-unknown")
    return _report_missing_image(image, policy, host, next(_find_pull_obstacles(reference, policy), ""))


def _report_missing_image(image: str, policy: str, host: str, obstacle: str) -> CheckFinding:
    if is_local_image(image):
        text = f"{image} is missing and cannot be pulled: localhost/ refers to the node, not to a registry"
        remedy = "`stressor image load`, or set stressor_load_image to an image in a registry"
        return _IMAGES.fail(text, remedy, host, code="image-missing")
    if obstacle:
        text = f"{image} is missing and cannot be pulled: {obstacle}"
        remedy = "push it and set stressor_load_image: REGISTRY/NAME:TAG; or import it with `stressor image load`"
        return _IMAGES.fail(text, remedy, host, code="image-missing")
    text = f"{image} is missing and would be pulled ({policy}) when the load starts"
    remedy = f"`stressor pull --host {host}`, or on the node: `crictl pull {image}`"
    return _IMAGES.warn(text, remedy, host, code="image-needs-pull")


def _find_pull_obstacles(reference: ImageReference, policy: str) -> Iterator[str]:
    if policy == "Never":
        yield "imagePullPolicy is Never"
    if reference.registry.partition(":")[0].endswith(".invalid"):
        yield f"{reference.registry} is not a real registry (RFC 2606)"
    if reference.is_short and reference.repository.startswith("library/"):
        yield f"without a registry it means {DEFAULT_REGISTRY}/{reference.repository}"
