# Lets kubeadm run raftd in place of etcd: `kubeadm init --patches` and `kubeadm join --patches`
# with this directory. Change the image.
spec:
  securityContext:
    # Certificates and data belong to root.
    runAsUser: 0
    runAsGroup: 0
  containers:
    - name: etcd
      image: raftd:0.2.0
