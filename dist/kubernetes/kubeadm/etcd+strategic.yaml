# This patch makes kubeadm run raftd instead of etcd. Set your image below, and pass this directory
# as `--patches` to `kubeadm init` and `kubeadm join`.
#
# kubeadm doesn't remember patches, so every `kubeadm upgrade` needs either `--patches` or
# `--etcd-upgrade=false`. See docs/server/kubeadm.md.
spec:
  securityContext:
    # Run as root, because root owns the certificates and the data directory.
    runAsUser: 0
    runAsGroup: 0
  containers:
    - name: etcd
      image: raftd:0.5.0
      startupProbe:
        httpGet:
          # A member that has lost a value still serves all other keys, so don't keep restarting it.
          path: /readyz?exclude=data_corruption
