---
Refusal:
  reasons:
  - openshift manages this etcd, so stressor changes nothing
  - 'n1: wedged: stopped'
  - 'n2: wedged: stopped'
  - 'n3: wedged: stopped'
  - if the majority is permanently lost, --majority-gone --confirm prod prints the restore procedure
  next_command: oc get etcd cluster -o yaml
  by_hand:
  - 'any machine with oc: oc get etcd cluster -o yaml'
  - 'each control-plane host: sudo crictl ps -a --name etcd'
