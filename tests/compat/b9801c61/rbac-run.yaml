# Permissions for `stressor run`, including cleanup. Each run creates a new
# namespace, and RBAC cannot match a name prefix. This service account can
# therefore create Jobs and pods in every namespace, with any service account
# there, list and delete every ConfigMap, and delete any namespace. Protect it
# like an administrator's credentials.
---
apiVersion: v1
kind: Namespace
metadata: {name: stressor}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: stressor-run, namespace: stressor}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: stressor-run}
rules:
- apiGroups: ['']
  resources: [nodes]
  verbs: [list]
- apiGroups: ['']
  resources: [namespaces]
  verbs: [list, create, get, delete]
- apiGroups: [batch]
  resources: [jobs]
  verbs: [list, create, get, patch, delete]
- apiGroups: ['']
  resources: [pods]
  verbs: [list, delete, create, watch]
- apiGroups: ['']
  resources: [serviceaccounts]
  resourceNames: [default]
  verbs: [get]
- apiGroups: ['']
  resources: [resourcequotas]
  verbs: [create, list]
- apiGroups: ['']
  resources: [resourcequotas]
  resourceNames: [stressor]
  verbs: [get]
- apiGroups: ['']
  resources: [pods/log]
  verbs: [get]
- apiGroups: ['']
  resources: [configmaps]
  verbs: [list, watch, create, delete]
- apiGroups: ['']
  resources: [events]
  verbs: [list]
- nonResourceURLs: [/metrics]
  verbs: [get]
- apiGroups: ['']
  resources: [nodes/metrics]
  verbs: [get]
- apiGroups: [authorization.k8s.io]
  resources: [selfsubjectaccessreviews]
  verbs: [create]
- apiGroups: ['']
  resources: [limitranges]
  verbs: [list]
- apiGroups: [storage.k8s.io]
  resources: [storageclasses]
  verbs: [list]
- apiGroups: [crd.projectcalico.org]
  resources: [felixconfigurations]
  verbs: [list]
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [list]
- apiGroups: ['']
  resources: [configmaps]
  resourceNames: [stressor-probe-0, stressor-probe-1, stressor-probe-2, stressor-probe-3,
    stressor-probe-4, stressor-probe-5, stressor-probe-6, stressor-probe-7, stressor-probe-8,
    stressor-probe-0-1, stressor-probe-0-2, stressor-probe-0-3, stressor-probe-0-4,
    stressor-probe-0-5, stressor-probe-0-6, stressor-probe-0-7, stressor-probe-0-8,
    stressor-probe-0-9, stressor-probe-0-10, stressor-probe-0-11, stressor-probe-1-1,
    stressor-probe-1-2, stressor-probe-1-3, stressor-probe-1-4, stressor-probe-1-5,
    stressor-probe-1-6, stressor-probe-1-7, stressor-probe-1-8, stressor-probe-1-9,
    stressor-probe-1-10, stressor-probe-1-11, stressor-probe-2-1, stressor-probe-2-2,
    stressor-probe-2-3, stressor-probe-2-4, stressor-probe-2-5, stressor-probe-2-6,
    stressor-probe-2-7, stressor-probe-2-8, stressor-probe-2-9, stressor-probe-2-10,
    stressor-probe-2-11, stressor-probe-3-1, stressor-probe-3-2, stressor-probe-3-3,
    stressor-probe-3-4, stressor-probe-3-5, stressor-probe-3-6, stressor-probe-3-7,
    stressor-probe-3-8, stressor-probe-3-9, stressor-probe-3-10, stressor-probe-3-11,
    stressor-probe-4-1, stressor-probe-4-2, stressor-probe-4-3, stressor-probe-4-4,
    stressor-probe-4-5, stressor-probe-4-6, stressor-probe-4-7, stressor-probe-4-8,
    stressor-probe-4-9, stressor-probe-4-10, stressor-probe-4-11, stressor-probe-5-1,
    stressor-probe-5-2, stressor-probe-5-3, stressor-probe-5-4, stressor-probe-5-5,
    stressor-probe-5-6, stressor-probe-5-7, stressor-probe-5-8, stressor-probe-5-9,
    stressor-probe-5-10, stressor-probe-5-11, stressor-probe-6-1, stressor-probe-6-2,
    stressor-probe-6-3, stressor-probe-6-4, stressor-probe-6-5, stressor-probe-6-6,
    stressor-probe-6-7, stressor-probe-6-8, stressor-probe-6-9, stressor-probe-6-10,
    stressor-probe-6-11, stressor-probe-7-1, stressor-probe-7-2, stressor-probe-7-3,
    stressor-probe-7-4, stressor-probe-7-5, stressor-probe-7-6, stressor-probe-7-7,
    stressor-probe-7-8, stressor-probe-7-9, stressor-probe-7-10, stressor-probe-7-11,
    stressor-probe-8-1, stressor-probe-8-2, stressor-probe-8-3, stressor-probe-8-4,
    stressor-probe-8-5, stressor-probe-8-6, stressor-probe-8-7, stressor-probe-8-8,
    stressor-probe-8-9, stressor-probe-8-10, stressor-probe-8-11]
  verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: stressor-run}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: stressor-run}
subjects:
- {kind: ServiceAccount, name: stressor-run, namespace: stressor}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: stressor-run, namespace: kube-system}
rules:
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [stressor]
  verbs: [get, update, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: stressor-run, namespace: kube-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: stressor-run}
subjects:
- {kind: ServiceAccount, name: stressor-run, namespace: stressor}
