"""Admission may add sidecars, variables and tolerations, or use an image mirror. It must not change deadlines, markers,
the command or the node (I2, I5)."""

from collections.abc import Iterator, Mapping
from typing import Any

from stressor.workloads.job import CONTAINER, RUN_LABEL

_PROTECTED_JOB_FIELDS = ("activeDeadlineSeconds", "backoffLimit", "completions", "parallelism")
_PROTECTED_POD_FIELDS = ("activeDeadlineSeconds", "restartPolicy", "nodeSelector")
_PROTECTED_CONTAINER_FIELDS = ("command", "args", "env", "volumeMounts")


def describe_admission_changes(submitted: Mapping[str, Any], stored: Mapping[str, Any]) -> str:
    """Return an error message if admission changed safety-relevant fields of a Job, otherwise ""."""
    parts = _iter_protected_fields(submitted) if submitted["kind"] == "Job" else ()
    names = ", ".join(dict.fromkeys(name for name, part in parts if not _is_superset(stored, part)))
    remedy = f"exempt objects with the label {RUN_LABEL} from that webhook or policy"
    return names and f"admission rewrites the Job's {names}: {remedy}"


def has_run_marker(pod_spec: Mapping[str, Any], run: str) -> bool | None:
    """Return whether the load container has the run's variable or marker volume; None if there are no containers."""
    if not pod_spec.get("containers"):
        return None
    load = _index_by_name(pod_spec["containers"]).get(CONTAINER)
    if not isinstance(load, dict):
        return False
    volume = f"stressor-{run}"
    has_volume = _is_superset(pod_spec.get("volumes"), [{"name": volume, "emptyDir": {}}])
    has_mount = has_volume and _is_superset(load.get("volumeMounts"), [{"name": volume}])
    return has_mount or _is_superset(load.get("env"), [{"name": "STRESSOR_RUN", "value": run}])


def _iter_protected_fields(job: Mapping[str, Any]) -> Iterator[tuple[str, object]]:
    """Yield each protected field as a partial Job that contains only that field."""
    pod = job["spec"]["template"]["spec"]
    (load,) = pod["containers"]
    yield "labels", {"metadata": {"labels": job["metadata"]["labels"]}}
    yield "labels", {"spec": {"template": {"metadata": {"labels": job["metadata"]["labels"]}}}}
    yield from ((name, {"spec": {name: job["spec"][name]}}) for name in _PROTECTED_JOB_FIELDS)
    pod_parts = {name: {name: pod[name]} for name in _PROTECTED_POD_FIELDS} | {
        name: {"containers": [{"name": load["name"], name: load.get(name)}]} for name in _PROTECTED_CONTAINER_FIELDS
    }
    yield from ((name, {"spec": {"template": {"spec": part}}}) for name, part in pod_parts.items())


def _is_superset(whole: object, part: object) -> bool:
    """Return whether `whole` contains `part`. Lists of objects are matched by name, and the last duplicate wins."""
    if isinstance(part, dict):
        return isinstance(whole, dict) and all(_is_superset(whole.get(key), part[key]) for key in part)
    if isinstance(part, list) and isinstance(part[0], dict):
        return isinstance(whole, list) and _is_superset(_index_by_name(whole), _index_by_name(part))
    return whole == part


def _index_by_name(items: list[Any]) -> dict[str, object]:
    return {str(item.get("name")): item for item in items if isinstance(item, dict)}
