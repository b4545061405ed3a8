"""Fill a worker with a plain script, which shares no code with stressor."""

import json
import time

from kubernetes import client, config

NAMESPACE, IN_FLIGHT, LIMIT_S = "plain-fill", 4, 300


def build_job(number, node, image):
    """The pod costs a node what stressor's does: the image's entry point, a scratch volume and the restricted level."""
    end_by = str(int(time.time()) + LIMIT_S)
    env = {"STRESSOR_RUN": "plain", "STRESSOR_START_BY": end_by, "STRESSOR_END_BY": end_by}
    container = {
        "name": "idle",
        "image": image,
        "command": ["/usr/local/bin/stressor-entry", "sleep", str(LIMIT_S)],
        "env": [{"name": name, "value": value} for name, value in env.items()],
        "resources": {"limits": {"cpu": "500m", "memory": "64Mi"}, "requests": {"cpu": "1m", "memory": "16Mi"}},
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        "volumeMounts": [{"name": "scratch", "mountPath": "/stressor"}],
    }
    pod = {
        "containers": [container],
        "nodeSelector": {"kubernetes.io/hostname": node},
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 2,
        "automountServiceAccountToken": False,
        "securityContext": {"runAsUser": 65534, "seccompProfile": {"type": "RuntimeDefault"}},
        "volumes": [{"name": "scratch", "emptyDir": {}}],
    }
    spec = {"activeDeadlineSeconds": LIMIT_S, "template": {"spec": pod}}
    return {"metadata": {"name": f"idle-{number}"}, "spec": spec}


def measure_plain_rate(kubeconfig, node, image, pods):
    """Return the starts a second over the middle 80% of the pods, with one Job for each."""
    api = config.new_client_from_config(str(kubeconfig))
    core, batch = client.CoreV1Api(api), client.BatchV1Api(api)
    core.create_namespace({"metadata": {"name": NAMESPACE}})
    ready_s = {}
    try:
        time.sleep(2)  # For the namespace's service account.
        events = core.list_namespaced_pod(NAMESPACE, watch=True, timeout_seconds=LIMIT_S, _preload_content=False)
        for number in range(IN_FLIGHT):
            batch.create_namespaced_job(NAMESPACE, build_job(number, node, image), _preload_content=False).read()
        for line in events:
            pod = json.loads(line)["object"]
            conditions = pod["status"].get("conditions", [])
            is_ready = any((entry["type"], entry["status"]) == ("Ready", "True") for entry in conditions)
            if not is_ready or pod["metadata"]["name"] in ready_s:
                continue
            ready_s[pod["metadata"]["name"]] = time.monotonic()
            if len(ready_s) == pods:
                break
            if len(ready_s) + IN_FLIGHT <= pods:
                job = build_job(len(ready_s) + IN_FLIGHT - 1, node, image)
                batch.create_namespaced_job(NAMESPACE, job, _preload_content=False).read()
        events.close()
        # In turn, because a node that loses all its pods together can become unready.
        for number in range(pods):
            batch.delete_namespaced_job(f"idle-{number}", NAMESPACE, propagation_policy="Background")
            time.sleep(0.3)
    finally:
        core.delete_namespace(NAMESPACE)
    assert len(ready_s) == pods
    middle_s = sorted(ready_s.values())[pods // 10 : pods - pods // 10]
    return round((len(middle_s) - 1) / (middle_s[-1] - middle_s[0]), 3)
