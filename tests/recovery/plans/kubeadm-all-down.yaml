---
R4:
  why:
  - 'n1: down'
  - 'n2: down'
  - 'n3: down'
  stages:
  - stage: does their storage answer?
    commands:
    - 'n1 (35 s): sh /run/stressor/recover.sh probe r1 /var/lib/etcd 1 30  -> done flushed'
    - 'n2 (35 s): sh /run/stressor/recover.sh probe r1 /var/lib/etcd 1 30  -> done flushed'
    - 'n3 (35 s): sh /run/stressor/recover.sh probe r1 /var/lib/etcd 1 30  -> done flushed'
    until: every host has said that it is done
    always: false
  - stage: timers that start the units, come what may
    commands:
    - 'n1 (15 s): sh /run/stressor/recover.sh hold r1 180 kubelet.service  -> done held'
    - 'n2 (15 s): sh /run/stressor/recover.sh hold r1 180 kubelet.service  -> done held'
    - 'n3 (15 s): sh /run/stressor/recover.sh hold r1 180 kubelet.service  -> done held'
    until: every host has said that it is done
    always: false
  - stage: stop the units
    commands:
    - 'n1 (125 s): sh /run/stressor/recover.sh stop r1 kubelet.service 120  -> done stopped'
    - 'n2 (125 s): sh /run/stressor/recover.sh stop r1 kubelet.service 120  -> done stopped'
    - 'n3 (125 s): sh /run/stressor/recover.sh stop r1 kubelet.service 120  -> done stopped'
    until: every host has said that it is done
    always: false
  - stage: start all of them at once
    commands:
    - 'n1 (15 s): sh /run/stressor/recover.sh start r1 kubelet.service  -> done started'
    - 'n2 (15 s): sh /run/stressor/recover.sh start r1 kubelet.service  -> done started'
    - 'n3 (15 s): sh /run/stressor/recover.sh start r1 kubelet.service  -> done started'
    until: every host has said that it is done
    always: true
  - stage: does it serve?
    commands:
    - 'n1 (8 s): sh /run/stressor/recover.sh read r1 127.0.0.1:2379 /etc/kubernetes/pki/etcd/ca.crt /etc/kubernetes/pki/etcd/client.crt /etc/kubernetes/pki/etcd/client.key  -> done read'
    - 'n2 (8 s): sh /run/stressor/recover.sh read r1 127.0.0.1:2379 /etc/kubernetes/pki/etcd/ca.crt /etc/kubernetes/pki/etcd/client.crt /etc/kubernetes/pki/etcd/client.key  -> done read'
    - 'n3 (8 s): sh /run/stressor/recover.sh read r1 127.0.0.1:2379 /etc/kubernetes/pki/etcd/ca.crt /etc/kubernetes/pki/etcd/client.crt /etc/kubernetes/pki/etcd/client.key  -> done read'
    until: a linearizable read is answered, 184 s at most
    always: false
  - stage: give the hosts back
    commands:
    - 'n1 (15 s): sh /run/stressor/recover.sh release r1 kubelet.service  -> done released'
    - 'n2 (15 s): sh /run/stressor/recover.sh release r1 kubelet.service  -> done released'
    - 'n3 (15 s): sh /run/stressor/recover.sh release r1 kubelet.service  -> done released'
    until: every host has said that it is done
    always: true
  notes:
  - 'InitialCorruptCheck is on: each member waits 15 s for each silent peer, 30 s here'
  - an API server left without etcd may hold up the kubelet for 34 s
  - 'etcd''s version is not known: copy the data first if it is 3.5.0, 3.5.1 or 3.5.2'
---
Refusal:
  reasons:
  - 'n1: down'
  - 'n2: down'
  - 'n3: down'
  next_command: 'read etcd''s log on n1: tail -n 50 /var/log/pods/kube-system_etcd-*/etcd/*.log'
  by_hand: []
