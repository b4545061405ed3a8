---
R5b:
  why:
  - 'n2: its raft log is damaged; it has to be replaced'
  stages:
  - stage: a snapshot of a healthy member
    commands:
    - 'here (1800 s): stressor etcd snapshot  -> '
    until: every host has said that it is done
    always: false
  - stage: does its storage answer?
    commands:
    - 'n2 (35 s): sh /run/stressor/recover.sh probe r1 /var/lib/etcd 1 30  -> done flushed'
    until: every host has said that it is done
    always: false
  - stage: timers that start the unit, come what may
    commands:
    - 'n2 (15 s): sh /run/stressor/recover.sh hold r1 180 kubelet.service  -> done held'
    until: every host has said that it is done
    always: false
  - stage: can it be made to join?
    commands:
    - 'n2 (35 s): sh /run/stressor/recover.sh prepare r1 pod /etc/kubernetes/manifests/etcd.yaml /etc/kubernetes/stressor /var/lib/etcd 22 n2 https://10.0.0.2:2380 n1=https://10.0.0.1:2380,n3=https://10.0.0.3:2380,n2=https://10.0.0.2:2380  -> done prepared'
    until: every host has said that it is done
    always: false
  - stage: stop its unit
    commands:
    - 'n2 (150 s): sh /run/stressor/recover.sh halt r1 kubelet.service /var/lib/etcd/member/snap/db 20  -> done halted'
    until: every host has said that it is done
    always: false
  - stage: do all others serve without it?
    commands:
    - 'n1 (8 s): sh /run/stressor/recover.sh read r1 127.0.0.1:2379 /pki/ca.crt /pki/client.crt /pki/client.key  -> done read'
    - 'n3 (8 s): sh /run/stressor/recover.sh read r1 127.0.0.1:2379 /pki/ca.crt /pki/client.crt /pki/client.key  -> done read'
    until: the member serves again, 20 s at most
    always: false
  - stage: take it out of the member list
    commands:
    - 'n1 (35 s): sh /run/stressor/recover.sh remove r1 127.0.0.1:2379 /pki/ca.crt /pki/client.crt /pki/client.key 22 3 https://10.0.0.2:2380  -> done removed'
    until: every host has said that it is done
    always: false
  - stage: move its data aside
    commands:
    - 'n2 (65 s): sh /run/stressor/recover.sh aside r1 pod /etc/kubernetes/manifests/etcd.yaml /etc/kubernetes/stressor /var/lib/etcd 22 n2 https://10.0.0.2:2380 n1=https://10.0.0.1:2380,n3=https://10.0.0.3:2380,n2=https://10.0.0.2:2380  -> done aside'
    until: every host has said that it is done
    always: false
  - stage: add the new member, without a vote
    commands:
    - 'n1 (35 s): sh /run/stressor/recover.sh add r1 127.0.0.1:2379 /pki/ca.crt /pki/client.crt /pki/client.key 22 https://10.0.0.2:2380  -> done added'
    until: every host has said that it is done
    always: false
  - stage: 'start it: it joins'
    commands:
    - 'n2 (15 s): sh /run/stressor/recover.sh start r1 kubelet.service  -> done started'
    until: every host has said that it is done
    always: true
  - stage: give it a vote, once it is in step
    commands:
    - 'n1 (20 s): sh /run/stressor/recover.sh promote r1 127.0.0.1:2379 /pki/ca.crt /pki/client.crt /pki/client.key https://10.0.0.2:2380  -> done votes'
    until: the new member is in step, and has a vote, 302 s at most
    always: false
  - stage: does it serve?
    commands:
    - 'n2 (8 s): sh /run/stressor/recover.sh read r1 127.0.0.1:2379 /etc/kubernetes/pki/etcd/ca.crt /etc/kubernetes/pki/etcd/client.crt /etc/kubernetes/pki/etcd/client.key  -> done read'
    until: the member serves again, 120 s at most
    always: false
  - stage: take back what only its first start needed
    commands:
    - 'n2 (15 s): sh /run/stressor/recover.sh finish r1 pod /etc/kubernetes/manifests/etcd.yaml /etc/kubernetes/stressor /var/lib/etcd  -> done finished'
    until: every host has said that it is done
    always: false
  - stage: give the host back
    commands:
    - 'n2 (15 s): sh /run/stressor/recover.sh release r1 kubelet.service  -> done released'
    until: every host has said that it is done
    always: true
  notes:
  - until it has a vote, the loss of one more member costs the quorum
  - its old data stays, as /var/lib/etcd/member.stressor-TIME
  - the manifest stays changed; its copy is in /etc/kubernetes/stressor
  - an API server left without etcd may hold up the kubelet for 34 s
---
Refusal:
  reasons:
  - 'n2: its raft log is damaged; it has to be replaced'
  - 'one replacement in a recovery: see how that one ended, then say it again'
  next_command: stressor recover --yes
  by_hand:
  - 'n2: systemctl stop kubelet.service'
  - 'a healthy member: etcdctl member remove 16'
  - 'n2, once no etcd process runs there: mv /var/lib/etcd /var/lib/etcd.stressor-r1'
  - 'a healthy member: etcdctl member add n2 --learner --peer-urls=https://10.0.0.2:2380'
  - 'n2, in etcd''s flags: else it starts a new cluster: --initial-cluster-state=existing --initial-cluster=AS_MEMBER_ADD_SAYS'
  - 'n2: systemctl start --no-block kubelet.service'
  - 'a healthy member, with the ID that `member add` printed: etcdctl member promote NEW_ID'
