# A static pod that backs up the etcd of a kubeadm control plane node. Restart it after you renew its certificate.
apiVersion: v1
kind: Pod
metadata:
  name: druid-snapshot
  namespace: kube-system
spec:
  hostNetwork: true
  priorityClassName: system-node-critical
  # The last delta snapshot is retried for a minute.
  terminationGracePeriodSeconds: 90
  containers:
  - name: druid
    image: registry.example/druid:etcd-3.5.27
    args: [snapshot, /var/lib/etcd-backups]
    env:
    - { name: ETCDCTL_ENDPOINTS, value: "https://127.0.0.1:2379" }
    - { name: ETCDCTL_CACERT, value: "/etc/kubernetes/pki/etcd/ca.crt" }
    - { name: ETCDCTL_CERT, value: "/etc/kubernetes/pki/etcd/healthcheck-client.crt" }
    - { name: ETCDCTL_KEY, value: "/etc/kubernetes/pki/etcd/healthcheck-client.key" }
    resources:
      requests: { cpu: 50m, memory: 128Mi }
    securityContext:
      # Only root can read kubeadm's keys.
      runAsUser: 0
      allowPrivilegeEscalation: false
      capabilities: { drop: [ALL] }
      readOnlyRootFilesystem: true
    volumeMounts:
    - { name: certificates, mountPath: /etc/kubernetes/pki/etcd, readOnly: true }
    - { name: backups, mountPath: /var/lib/etcd-backups }
    - { name: temporary, mountPath: /tmp }
  volumes:
  - { name: certificates, hostPath: { path: /etc/kubernetes/pki/etcd, type: Directory } }
  - { name: backups, hostPath: { path: /var/lib/etcd-backups, type: DirectoryOrCreate } }
  - { name: temporary, emptyDir: {} }
