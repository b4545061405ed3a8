"""Admission may add sidecars, variables and tolerations, or use an image mirror. It must not change deadlines, markers,
the command or the node (I2, I5)."""

from collections.abc import Iterator, Mapping
from typing import Any

from stressor.workloads.job import CONTAINER, RUN_LABEL

_OF_JOB = ("activeDeadlineSeconds", "backoffLimit", "completions", "parallelism")
_OF_POD = ("activeDeadlineSeconds", "restartPolicy", "nodeSelector")
_OF_CONTAINER = ("command", "args", "env", "volumeMounts")


def rewritten(asked: Mapping[str, Any], stored: Mapping[str, Any]) -> str:
    """Return an error message if admission changed safety-relevant fields of a Job, otherwise ""."""
    parts = _parts(asked) if asked["kind"] == "Job" else ()
    names = ", ".join(dict.fromkeys(name for name, part in parts if not _has(stored, part)))
    remedy = f"exempt objects with the label {RUN_LABEL} from that webhook or policy"
    return names and f"admission rewrites the Job's {names}: {remedy}"


def has_mark(pod_spec: Mapping[str, Any], run: str) -> bool | None:
    """Return whether the load container has the run's variable or marker volume; None if there are no containers."""
    if not pod_spec.get("containers"):
        return None
    load = _by_name(pod_spec["containers"]).get(CONTAINER)
    if not isinstance(load, dict):
        return False
    volume = f"stressor-{run}"
    has_volume = _has(pod_spec.get("volumes"), [{"name": volume, "emptyDir": {}}])
    has_mount = has_volume and _has(load.get("volumeMounts"), [{"name": volume}])
    return has_mount or _has(load.get("env"), [{"name": "STRESSOR_RUN", "value": run}])


def _parts(job: Mapping[str, Any]) -> Iterator[tuple[str, object]]:
    """Yield each protected field as a partial Job that contains only that field."""
    pod = job["spec"]["template"]["spec"]
    (load,) = pod["containers"]
    yield "labels", {"metadata": {"labels": job["metadata"]["labels"]}}
    yield "labels", {"spec": {"template": {"metadata": {"labels": job["metadata"]["labels"]}}}}
    yield from ((name, {"spec": {name: job["spec"][name]}}) for name in _OF_JOB)
    of_pod = {name: {name: pod[name]} for name in _OF_POD} | {
        name: {"containers": [{"name": load["name"], name: load.get(name)}]} for name in _OF_CONTAINER
    }
    yield from ((name, {"spec": {"template": {"spec": part}}}) for name, part in of_pod.items())


def _has(whole: object, part: object) -> bool:
    """Return whether `whole` contains `part`. Lists of objects are matched by name, and the last duplicate wins."""
    if isinstance(part, dict):
        return isinstance(whole, dict) and all(_has(whole.get(key), part[key]) for key in part)
    if isinstance(part, list) and isinstance(part[0], dict):
        return isinstance(whole, list) and _has(_by_name(whole), _by_name(part))
    return whole == part


def _by_name(things: list[Any]) -> dict[str, object]:
    return {str(one.get("name")): one for one in things if isinstance(one, dict)}
