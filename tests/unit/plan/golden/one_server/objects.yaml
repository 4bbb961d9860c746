clusterrole/fairlead:coredns:
  path: /apis/rbac.authorization.k8s.io/v1/clusterroles/fairlead:coredns
  manifest:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRole
    metadata:
      labels:
        app.kubernetes.io/managed-by: fairlead
      name: fairlead:coredns
    rules:
    - apiGroups:
      - ''
      resources:
      - namespaces
      - pods
      - services
      verbs:
      - list
      - watch
    - apiGroups:
      - discovery.k8s.io
      resources:
      - endpointslices
      verbs:
      - list
      - watch
clusterrole/fairlead:flannel:
  path: /apis/rbac.authorization.k8s.io/v1/clusterroles/fairlead:flannel
  manifest:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRole
    metadata:
      labels:
        app.kubernetes.io/managed-by: fairlead
      name: fairlead:flannel
    rules:
    - apiGroups:
      - ''
      resources:
      - pods
      verbs:
      - get
    - apiGroups:
      - ''
      resources:
      - nodes
      verbs:
      - get
      - list
      - watch
    - apiGroups:
      - ''
      resources:
      - nodes/status
      verbs:
      - patch
clusterrole/fairlead:readers:
  path: /apis/rbac.authorization.k8s.io/v1/clusterroles/fairlead:readers
  manifest:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRole
    metadata:
      labels:
        app.kubernetes.io/managed-by: fairlead
      name: fairlead:readers
    rules:
    - apiGroups:
      - ''
      resources:
      - nodes
      - persistentvolumes
      verbs:
      - get
      - list
      - watch
    - apiGroups:
      - apiextensions.k8s.io
      resources:
      - customresourcedefinitions
      verbs:
      - get
      - list
      - watch
    - apiGroups:
      - apiregistration.k8s.io
      resources:
      - apiservices
      verbs:
      - get
      - list
      - watch
    - apiGroups:
      - metrics.k8s.io
      resources:
      - nodes
      - pods
      verbs:
      - get
      - list
      - watch
    - apiGroups:
      - networking.k8s.io
      resources:
      - ingressclasses
      verbs:
      - get
      - list
      - watch
    - apiGroups:
      - node.k8s.io
      resources:
      - runtimeclasses
      verbs:
      - get
      - list
      - watch
    - apiGroups:
      - scheduling.k8s.io
      resources:
      - priorityclasses
      verbs:
      - get
      - list
      - watch
    - apiGroups:
      - storage.k8s.io
      resources:
      - csidrivers
      - csinodes
      - storageclasses
      - volumeattachments
      verbs:
      - get
      - list
      - watch
clusterrolebinding/fairlead:cluster-admins:
  path: /apis/rbac.authorization.k8s.io/v1/clusterrolebindings/fairlead:cluster-admins
  manifest:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata:
      labels:
        app.kubernetes.io/managed-by: fairlead
      name: fairlead:cluster-admins
    roleRef:
      apiGroup: rbac.authorization.k8s.io
      kind: ClusterRole
      name: cluster-admin
    subjects:
    - apiGroup: rbac.authorization.k8s.io
      kind: Group
      name: fairlead:cluster-admins
clusterrolebinding/fairlead:coredns:
  path: /apis/rbac.authorization.k8s.io/v1/clusterrolebindings/fairlead:coredns
  manifest:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata:
      labels:
        app.kubernetes.io/managed-by: fairlead
      name: fairlead:coredns
    roleRef:
      apiGroup: rbac.authorization.k8s.io
      kind: ClusterRole
      name: fairlead:coredns
    subjects:
    - apiGroup: rbac.authorization.k8s.io
      kind: User
      name: fairlead:coredns
clusterrolebinding/fairlead:flannel:
  path: /apis/rbac.authorization.k8s.io/v1/clusterrolebindings/fairlead:flannel
  manifest:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata:
      labels:
        app.kubernetes.io/managed-by: fairlead
      name: fairlead:flannel
    roleRef:
      apiGroup: rbac.authorization.k8s.io
      kind: ClusterRole
      name: fairlead:flannel
    subjects:
    - apiGroup: rbac.authorization.k8s.io
      kind: User
      name: fairlead:flannel
clusterrolebinding/fairlead:kubelet-client:
  path: /apis/rbac.authorization.k8s.io/v1/clusterrolebindings/fairlead:kubelet-client
  manifest:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata:
      labels:
        app.kubernetes.io/managed-by: fairlead
      name: fairlead:kubelet-client
    roleRef:
      apiGroup: rbac.authorization.k8s.io
      kind: ClusterRole
      name: system:kubelet-api-admin
    subjects:
    - apiGroup: rbac.authorization.k8s.io
      kind: User
      name: kube-apiserver-kubelet-client
clusterrolebinding/fairlead:readers:
  path: /apis/rbac.authorization.k8s.io/v1/clusterrolebindings/fairlead:readers
  manifest:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata:
      labels:
        app.kubernetes.io/managed-by: fairlead
      name: fairlead:readers
    roleRef:
      apiGroup: rbac.authorization.k8s.io
      kind: ClusterRole
      name: fairlead:readers
    subjects:
    - apiGroup: rbac.authorization.k8s.io
      kind: Group
      name: fairlead:readers
clusterrolebinding/fairlead:readers:view:
  path: /apis/rbac.authorization.k8s.io/v1/clusterrolebindings/fairlead:readers:view
  manifest:
    apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata:
      labels:
        app.kubernetes.io/managed-by: fairlead
      name: fairlead:readers:view
    roleRef:
      apiGroup: rbac.authorization.k8s.io
      kind: ClusterRole
      name: view
    subjects:
    - apiGroup: rbac.authorization.k8s.io
      kind: Group
      name: fairlead:readers
endpointslice/kube-system/kube-dns-lab-1:
  path: /apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices/kube-dns-lab-1
  manifest:
    addressType: IPv4
    apiVersion: discovery.k8s.io/v1
    endpoints:
    - addresses:
      - 172.30.0.11
      conditions:
        ready: true
      nodeName: lab-1
    kind: EndpointSlice
    metadata:
      labels:
        app.kubernetes.io/managed-by: fairlead
        endpointslice.kubernetes.io/managed-by: fairlead
        kubernetes.io/service-name: kube-dns
      name: kube-dns-lab-1
      namespace: kube-system
    ports:
    - name: dns
      port: 53
      protocol: UDP
    - name: dns-tcp
      port: 53
      protocol: TCP
etcd/members:
  path: ''
  manifest: {}
patch/node/lab-1:
  path: /api/v1/nodes/lab-1
  manifest:
    metadata:
      labels:
        node-role.kubernetes.io/control-plane: ''
    spec:
      podCIDR: 10.244.0.0/24
      podCIDRs:
      - 10.244.0.0/24
      taints:
      - $patch: delete
        effect: NoSchedule
        key: node-role.kubernetes.io/control-plane
service/kube-system/kube-dns:
  path: /api/v1/namespaces/kube-system/services/kube-dns
  manifest:
    apiVersion: v1
    kind: Service
    metadata:
      labels:
        app.kubernetes.io/managed-by: fairlead
        k8s-app: kube-dns
        kubernetes.io/cluster-service: 'true'
        kubernetes.io/name: CoreDNS
      name: kube-dns
      namespace: kube-system
    spec:
      clusterIP: 10.96.0.10
      internalTrafficPolicy: Local
      ports:
      - name: dns
        port: 53
        protocol: UDP
      - name: dns-tcp
        port: 53
        protocol: TCP
