# A three-member cluster with backups in a directory on the node. For evaluation, not for production.
apiVersion: druid.gardener.cloud/v1alpha1
kind: Etcd
metadata:
  name: main
  namespace: default
spec:
  replicas: 3
  labels:
    app: etcd-main
  etcd: {}
  backup:
    store:
      provider: Local
      container: main
      prefix: default--main
