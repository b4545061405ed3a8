---
R5:
  why:
  - 'n2: no space: quota reached'
  - 'n3: healthy'
  - 'n1: healthy'
  stages:
  - stage: compact, on one member for all
    commands:
    - 'n2 (65 s): sh /run/stressor/recover.sh compact r1 127.0.0.1:2379 /etc/kubernetes/pki/etcd/ca.crt /etc/kubernetes/pki/etcd/client.crt /etc/kubernetes/pki/etcd/client.key  -> done compacted'
    until: every host has said that it is done
    always: false
  - stage: defragment n2 alone
    commands:
    - 'n2 (125 s): sh /run/stressor/recover.sh defrag r1 127.0.0.1:2379 /etc/kubernetes/pki/etcd/ca.crt /etc/kubernetes/pki/etcd/client.crt /etc/kubernetes/pki/etcd/client.key  -> done defragmented'
    until: every host has said that it is done
    always: false
  - stage: does it serve?
    commands:
    - 'n2 (8 s): sh /run/stressor/recover.sh read r1 127.0.0.1:2379 /etc/kubernetes/pki/etcd/ca.crt /etc/kubernetes/pki/etcd/client.crt /etc/kubernetes/pki/etcd/client.key  -> done read'
    until: the member serves again, 120 s at most
    always: false
  - stage: defragment n3 alone
    commands:
    - 'n3 (125 s): sh /run/stressor/recover.sh defrag r1 127.0.0.1:2379 /etc/kubernetes/pki/etcd/ca.crt /etc/kubernetes/pki/etcd/client.crt /etc/kubernetes/pki/etcd/client.key  -> done defragmented'
    until: every host has said that it is done
    always: false
  - stage: does it serve?
    commands:
    - 'n3 (8 s): sh /run/stressor/recover.sh read r1 127.0.0.1:2379 /etc/kubernetes/pki/etcd/ca.crt /etc/kubernetes/pki/etcd/client.crt /etc/kubernetes/pki/etcd/client.key  -> done read'
    until: the member serves again, 120 s at most
    always: false
  - stage: defragment n1 alone
    commands:
    - 'n1 (125 s): sh /run/stressor/recover.sh defrag r1 127.0.0.1:2379 /etc/kubernetes/pki/etcd/ca.crt /etc/kubernetes/pki/etcd/client.crt /etc/kubernetes/pki/etcd/client.key  -> done defragmented'
    until: every host has said that it is done
    always: false
  - stage: does it serve?
    commands:
    - 'n1 (8 s): sh /run/stressor/recover.sh read r1 127.0.0.1:2379 /etc/kubernetes/pki/etcd/ca.crt /etc/kubernetes/pki/etcd/client.crt /etc/kubernetes/pki/etcd/client.key  -> done read'
    until: the member serves again, 120 s at most
    always: false
  - stage: take the alarms back
    commands:
    - 'n2 (65 s): sh /run/stressor/recover.sh disarm r1 127.0.0.1:2379 /etc/kubernetes/pki/etcd/ca.crt /etc/kubernetes/pki/etcd/client.crt /etc/kubernetes/pki/etcd/client.key 22  -> done disarmed'
    until: every host has said that it is done
    always: false
  notes:
  - history before the current revision is dropped; no key is deleted
  - 'if it fills again, live keys fill it: etcdctl get / --prefix --keys-only'
---
Refusal:
  reasons:
  - 'n2: no space: quota reached'
  - 'the quota is full: compact, defragment, disarm'
  next_command: 'read etcd''s log on n2: tail -n 50 /var/log/pods/kube-system_etcd-*/etcd/*.log'
  by_hand: []
