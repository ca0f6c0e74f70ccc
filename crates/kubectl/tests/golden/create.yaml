apiVersion: druid.gardener.cloud/v1alpha1
kind: Etcd
metadata:
  name: main
  namespace: shop
spec:
  labels:
    app: etcd-main
  etcd:
    quota: 8Gi
    resources:
      requests:
        cpu: 200m
        memory: 1Gi
  backup:
    store:
      container: my-bucket
      prefix: main
      provider: S3
      secretRef:
        name: main-store
    resources:
      requests:
        cpu: 50m
        memory: 256Mi
    restoreWindow: 24h
    verificationSchedule: 0 3 * * *
  tls:
    managed: true
  schedulingConstraints:
    topologySpreadConstraints:
    - labelSelector:
        matchLabels:
          app: etcd-main
      maxSkew: 1
      nodeTaintsPolicy: Honor
      topologyKey: kubernetes.io/hostname
      whenUnsatisfiable: DoNotSchedule
    - labelSelector:
        matchLabels:
          app: etcd-main
      maxSkew: 1
      nodeTaintsPolicy: Honor
      topologyKey: topology.kubernetes.io/zone
      whenUnsatisfiable: ScheduleAnyway
  replicas: 3
  storageCapacity: 28Gi
  upgrade:
    version: "3.7"
