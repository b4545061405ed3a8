"""Start pods at a steady rate with kubectl and time them by its watch, without stressor's pacer or statistics."""

import json
import math
import subprocess
import threading
import time
from dataclasses import dataclass, field

WITHIN_S, MAX_MISS_SHARE = 5.0, 0.01
POD_LIFE_S, MAX_JOBS_PER_S = 5, 2.0
"""As in the search, above this rate pods share a Job."""
WATCH_FORMAT = 'jsonpath={.metadata.name} {.status.phase}{"\\n"}'
PADDING = " " * 4096
"""kubectl reads this much before it decides whether its input is JSON."""


@dataclass
class PodTimes:
    """When each Job was requested and with how many pods, and when each pod was first seen and first running."""

    jobs: dict[str, tuple[float, int]] = field(default_factory=dict)
    created_s: dict[str, float] = field(default_factory=dict)
    started_s: dict[str, float] = field(default_factory=dict)

    def read_watch(self, lines):
        for line in lines:
            pod, _, phase = line.strip().partition(" ")
            self.created_s.setdefault(pod, time.monotonic())
            if phase in ("Running", "Succeeded"):
                self.started_s.setdefault(pod, time.monotonic())

    def count_misses(self, now_s):
        """Count the pods that were not created in time after their Job, or not running in time after that."""
        pods_by_job = {job: [] for job in self.jobs}
        for pod, created_s in self.created_s.copy().items():
            pods_by_job.get(pod.rpartition("-")[0], []).append((created_s, self.started_s.get(pod, now_s)))
        misses = 0
        for job, (requested_s, size) in self.jobs.items():
            if now_s - requested_s > WITHIN_S:
                misses += max(0, size - len(pods_by_job[job]))
            for created_s, started_s in pods_by_job[job]:
                misses += created_s - requested_s > WITHIN_S or started_s - created_s > WITHIN_S
        return misses


def build_job(name, node, image, size):
    container = {"name": "sleep", "image": image, "imagePullPolicy": "Never", "command": ["sleep", str(POD_LIFE_S)]}
    pod = {
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 1,
        "automountServiceAccountToken": False,
        "nodeSelector": {"kubernetes.io/hostname": node},
        "volumes": [{"name": "empty", "emptyDir": {}}],
        "containers": [{**container, "volumeMounts": [{"name": "empty", "mountPath": "/tmp"}]}],
    }
    limits = {"backoffLimit": 0, "activeDeadlineSeconds": 60, "ttlSecondsAfterFinished": 0}
    spec = {**limits, "completions": size, "parallelism": size, "template": {"spec": pod}}
    return {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}


def start_pods(kubectl, image, nodes, rate_per_s, duration_s):
    """Return the measurements. `kubectl` is an argv prefix with the namespace. Stops once too many pods missed.

    One kubectl creates all Jobs as they arrive on its stdin. A process for each would take a core from the cluster.
    """
    times, jobs_per_s = PodTimes(), min(rate_per_s, MAX_JOBS_PER_S)
    planned, requested = round(rate_per_s * duration_s), 0
    watch_argv = (*kubectl, "get", "pods", "--watch", "-o", WATCH_FORMAT)
    create_argv = (*kubectl, "create", "--validate=false", "-f", "-")
    with (
        subprocess.Popen(watch_argv, stdout=subprocess.PIPE, text=True) as watch,
        subprocess.Popen(create_argv, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True) as create,
    ):
        reader = threading.Thread(target=times.read_watch, args=(watch.stdout,))
        reader.start()
        try:
            first_s = time.monotonic() + 2.0  # Both processes have connected by then.
            for number in range(round(jobs_per_s * duration_s)):
                time.sleep(max(0.0, first_s + number / jobs_per_s - time.monotonic()))
                if times.count_misses(time.monotonic()) > MAX_MISS_SHARE * planned:
                    break
                name, size = f"job-{number}", count_job_pods(number, len(nodes), rate_per_s / jobs_per_s)
                times.jobs[name] = (time.monotonic(), size)
                requested += size
                print(json.dumps(build_job(name, nodes[number % len(nodes)], image, size)), PADDING, file=create.stdin)
                create.stdin.flush()
            time.sleep(2 * WITHIN_S + 0.5)
            assert (watch.poll(), create.poll()) == (None, None), "kubectl exited early"
            misses = times.count_misses(time.monotonic())
        finally:
            create.kill()
            watch.kill()
            reader.join()
    assert times.started_s, "no pod started, so this measured the set-up and not the rate"
    startups_s = sorted(started_s - times.created_s[pod] for pod, started_s in times.started_s.items())
    return {
        "offered_per_s": round(rate_per_s, 2),
        "pods": requested,
        "load_miss_ratio": round(misses / requested, 4),
        "startup_p99_s": round(startups_s[int(0.99 * len(startups_s))], 2),
    }


def count_job_pods(number, node_count, mean_size):
    """The Jobs of one round over the nodes have the same size, so that every node gets the same load."""
    earlier_rounds = number // node_count
    return math.floor((earlier_rounds + 1) * mean_size) - math.floor(earlier_rounds * mean_size)
