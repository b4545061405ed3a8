"""Create the probe's ConfigMaps, also through an API that is slow or fails some writes."""

import threading
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from stressor.access.kube.model import Kube, KubeThrottled
from stressor.base.common.concurrency import Deadline
from stressor.base.errors import KubeError
from stressor.base.model.plans import Plan
from stressor.measure.probe import spec

CREATE_LIMIT_S = 7.0
"""For all objects. The baseline waits at most 10 s for the probe."""
MAX_ATTEMPTS = 5
RETRY_PAUSE_S = 0.1


class CreatedObjects(NamedTuple):
    """Every server has its first `per_server` ConfigMaps. `error` says why the next is missing, if one is."""

    per_server: int
    error: str = ""


def create_objects(kube: Kube, plan: Plan, server_count: int, halted: threading.Event) -> CreatedObjects:
    """Create the ConfigMaps, unless the run is `halted`. Raises RuntimeError if no thread can be started.

    Raises KubeThrottled if a server's first one must wait beyond CREATE_LIMIT_S. The call can then be repeated.
    """
    per_server = spec.OBJECTS_PER_SERVER if plan.probe_write_phases else 1
    creator = _ObjectCreator(kube, halted)
    manifests = list[Mapping[str, object]]()
    for slot in range(per_server):
        for server_index in range(server_count):
            manifests.append(spec.build_config_map(plan.run, plan.namespace, server_index, slot))
    with ThreadPoolExecutor(spec.OBJECTS_PER_SERVER, thread_name_prefix="probe-setup") as pool:
        # Each server gets its first object before the others can use up a quota.
        created = list(pool.map(creator.create_object, manifests[:server_count]))
        # The probe can start without the other objects, so only these are worth a wait that may cost its baseline.
        if creator.throttling_error is not None:
            raise creator.throttling_error
        created += pool.map(creator.create_object, manifests[server_count:])
    if all(created):
        return CreatedObjects(per_server)
    return CreatedObjects(created.index(False) // server_count, creator.error)


class _ObjectCreator:
    """Starts no further object once one has failed for good, so that a failing API gets few requests."""

    def __init__(self, kube: Kube, halted: threading.Event) -> None:
        self._kube, self._halted = kube, halted
        self._deadline = Deadline.after(CREATE_LIMIT_S)
        self.error = ""
        self.throttling_error: KubeThrottled | None = None

    def create_object(self, manifest: Mapping[str, object]) -> bool:
        if self.error:
            return False
        reason = f"creating them took longer than {CREATE_LIMIT_S:g} s"
        for _ in range(MAX_ATTEMPTS):
            if self._halted.is_set():
                return False
            remaining_s = self._deadline.remaining_s()
            if remaining_s <= 0:
                break
            try:
                self._kube.apply_namespace([manifest], deadline_s=remaining_s)
            except KubeThrottled as error:
                # The requested wait does not fit into the remaining time.
                self.throttling_error = error
                reason = str(error)
                break
            except KubeError as error:
                reason = str(error)
                self._halted.wait(RETRY_PAUSE_S)
            else:
                return True
        self.error = self.error or reason
        return False
