# This patch puts the StatefulSet from statefulset.yaml into maintenance mode. The pods mount their
# volumes and provide a shell, but they don't run raftd. Set your image below, and then follow
# docs/server/kubernetes.md#enter-maintenance-mode.
spec:
  template:
    spec:
      containers:
        - name: raftd
          image: raftd:0.5.0-maintenance
          command: [sh, -c, "trap exit TERM; sleep 365d & wait"]
          startupProbe: null
          livenessProbe: null
          readinessProbe: null
