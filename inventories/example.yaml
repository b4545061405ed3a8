# An ordinary Ansible inventory: the same file serves ansible-playbook. `stressor init` drafts one
# from a kubeconfig, a host list or another inventory; `stressor docs inventory` explains every variable.
# Plain YAML is read here; vault values, templates and ranges need ansible-core.
all:
  vars:
    # Names the cluster in files, labels and reports.
    stressor_cluster: staging-1
    # Which API. Relative paths are relative to this file. `~` works.
    stressor_kubeconfig: ~/.kube/staging-1
    stressor_context: staging-1
    # Pins the cluster, whatever names and addresses may come to mean:
    #   kubectl get ns kube-system -o jsonpath={.metadata.uid}
    # stressor_cluster_uid: 3f2a9c1e-5d0b-4c7e-9a41-8e6f2b7d1c05
    stressor_load_image: registry.example/stressor-load:1
    # Only for a lab: allows storage load on storage that an etcd is known to share.
    disposable: false
    # Lets phase files have a run bring etcd's quorum back while nobody looks:
    # stressor_recover_unattended: true
    # Either list bystanders below, or say why there are none:
    # stressor_bystanders_none: "the storage of this cluster is its own; checked with its owner"
    ansible_user: ops
    # Commands run under `sudo -n`; no password is ever asked or kept.
    ansible_become: true
    ansible_ssh_private_key_file: ~/.ssh/staging
    # Vouches for the hosts' keys. A host that it does not know is not even dialled.
    stressor_known_hosts: ~/.ssh/known_hosts
    # Jump hosts towards every host, outermost first: USER@IP:PORT, or a mapping.
    # stressor_jumps: [ops@203.0.113.1]

control_plane:
  vars:
    # As the host itself sees it. Addresses are IP addresses: abort asks no DNS.
    etcd_metrics_url: http://127.0.0.1:2381/metrics
    etcd_data_dir: /var/lib/etcd
  hosts:
    cp1:
      ansible_host: 192.0.2.11
      apiserver_url: https://192.0.2.11:6443
      # Further ways in, tried in their order when the first does not answer. What a route does not
      # say is the host's own, but for the port (22) and the pinned key.
      # stressor_routes: [{address: 198.51.100.21, user: rescue}]
      # What cuts its power from the machine that aborts: words, no shell. The last resort.
      # stressor_fence: [openstack, server, stop, cp1]
      # The machine that it stands on: two hosts with one hypervisor share its disks.
      # stressor_hypervisor: kvm7
    cp2: {ansible_host: 192.0.2.12, apiserver_url: "https://192.0.2.12:6443"}
    cp3: {ansible_host: 192.0.2.13, apiserver_url: "https://192.0.2.13:6443"}

# Only if this cluster's etcd runs on hosts that are not nodes. Move the two etcd variables here.
# etcd:
#   hosts:
#     etcd1: {ansible_host: 192.0.2.31}

workers:
  vars:
    scratch_dir: /var/lib/stressor-scratch
  hosts:
    work1:
      ansible_host: 192.0.2.21
      # Pins the host's key, or its fingerprint as `ssh-keygen -lf` shows it at the host's console;
      # without it, stressor_known_hosts must know the host.
      # stressor_host_key: SHA256:...
    work2:
      ansible_host: 192.0.2.22
      ansible_port: 2222
      # paramiko (default), openssh or local.
      stressor_transport: openssh

# Hosts of other clusters that may share storage, hypervisors or network with this one. They carry
# no load. Each needs etcd_metrics_url, so that the gates watch its etcd, or stressor_etcd_none.
bystanders:
  hosts:
    mgmt1:
      ansible_host: 198.51.100.11
      etcd_metrics_url: http://127.0.0.1:2381/metrics
      etcd_data_dir: /var/lib/rancher/rke2/server/db/etcd
    # mgmt-worker1:
    #   ansible_host: 198.51.100.12
    #   stressor_etcd_none: "a worker node; its etcd is on mgmt1"
