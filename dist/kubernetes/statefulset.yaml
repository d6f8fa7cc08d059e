# A three-member raftd cluster. Clients in the same namespace connect to http://raftd-client:2379.
# Before you apply this file, change the image and the volume size, and create the secret that new
# pods need to join the cluster:
#
#   kubectl create secret generic raftd --from-literal=ETCD_JOIN_SECRET="$(openssl rand -hex 16)"
#
# Connections aren't encrypted. To enable TLS, see docs/server/tls.md. To scale, restore, or recover
# the cluster, see docs/server/kubernetes.md.
apiVersion: v1
kind: Service
metadata:
  name: raftd
  labels: {app.kubernetes.io/name: raftd}
spec:
  clusterIP: None
  # Members have to find each other before they can become ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: raftd}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
    - {name: metrics, port: 2381}
---
apiVersion: v1
kind: Service
metadata:
  name: raftd-client
  labels: {app.kubernetes.io/name: raftd}
spec:
  selector: {app.kubernetes.io/name: raftd}
  ports:
    - {name: client, port: 2379}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: raftd
spec:
  # A three-member cluster needs two running members for a quorum.
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: raftd}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: raftd
  labels: {app.kubernetes.io/name: raftd}
spec:
  serviceName: raftd
  # To scale the cluster, edit this number instead of running `kubectl scale`. Otherwise, the next
  # `kubectl apply` would reset the count and could stop voting members.
  replicas: 3
  # Start the pods together, because a new cluster isn't ready until all three members are running.
  podManagementPolicy: Parallel
  # Rolling updates are disabled. With the Parallel policy, Kubernetes 1.36 and earlier can replace
  # a pod while another pod is down, and the cluster would lose its quorum. After you change the
  # template, replace the pods yourself as described in docs/server/kubernetes.md#update-the-pods.
  updateStrategy:
    type: OnDelete
    # If the StatefulSet was created with rolling updates, this clears their default settings.
    rollingUpdate: null
  selector:
    matchLabels: {app.kubernetes.io/name: raftd}
  template:
    metadata:
      labels: {app.kubernetes.io/name: raftd}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: raftd}
      containers:
        - name: raftd
          image: raftd:0.5.0
          command:
            - raftd
            - --name=$(POD)
            - --data-dir=/var/lib/raftd/member
            - --listen-client-urls=http://0.0.0.0:2379
            - --advertise-client-urls=http://$(POD).raftd.$(NAMESPACE).svc:2379
            - --listen-peer-urls=http://0.0.0.0:2380
            - --initial-advertise-peer-urls=http://$(POD).raftd.$(NAMESPACE).svc:2380
            - --initial-cluster=raftd-0=http://raftd-0.raftd.$(NAMESPACE).svc:2380,raftd-1=http://raftd-1.raftd.$(NAMESPACE).svc:2380,raftd-2=http://raftd-2.raftd.$(NAMESPACE).svc:2380
            # The namespace keeps this cluster apart from others that use the same manifest.
            - --initial-cluster-token=raftd-$(NAMESPACE)
            # Automatically add new pods, and readmit pods that have lost their volumes.
            - --initial-cluster-state=auto
            # Any pods beyond five become spares, which replicate the data but don't vote.
            - --max-voters=5
            - --auto-compaction-mode=quota
            # 384 MiB. If you raise the quota, also raise the memory request below.
            - --quota-backend-bytes=402653184
            - --listen-metrics-urls=http://0.0.0.0:2381
          # Each entry of the secret becomes an environment variable.
          envFrom:
            - secretRef: {name: raftd}
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          # Allow ten minutes for startup, because a member loads its data before it responds.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 15
            failureThreshold: 8
          # Let spares become ready even though they're learners. They can serve all requests, and
          # an update waits for every pod to be ready.
          readinessProbe:
            httpGet: {path: "/readyz?exclude=non_learner", port: metrics}
            periodSeconds: 5
            timeoutSeconds: 15
          resources:
            # Request about 3 times the quota, plus 1 GiB. See docs/server/sizing.md#memory.
            requests: {cpu: 100m, memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/raftd}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
