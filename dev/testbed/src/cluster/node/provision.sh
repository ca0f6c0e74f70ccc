# Provisions a `local` volume on the node that the scheduler has selected for a PVC, and deletes released volumes. It
# runs beside the control plane, where /tmp/NODE is the directory that the node mounts at /tmp/volumes.
#
# Argument: the provisioner name in the StorageClass.
set -u
provisioner=$1
export KUBECONFIG=/node/kubeconfig KUBECACHEDIR=/node/kubectl-cache KUBERC=off PATH="/components:$PATH"

# Prints a line for each object and each change. Listing again every minute retries failed requests.
watch() {
    while :; do
        kubectl get "$1" --all-namespaces --watch --request-timeout=60s --output="jsonpath=$2{'\n'}"
        sleep 1
    done
}

# Runs a command on the disk of a node, and syncs the list of volumes so that a power failure does not undo the change.
# The lock waits for a power-off or a power-on, which unmounts the disk.
on_disk() {
    disk=$1
    shift
    flock "/node/nodes/$disk" sh -c '"$@" && sync "$0"' "/tmp/$disk" "$@"
}

watch persistentvolumes '{.status.phase} {.metadata.name} {.spec.persistentVolumeReclaimPolicy} {.metadata.labels.node}' |
    while read -r phase volume policy node; do
        [ "$phase $policy" = "Released Delete" ] && [ -n "$node" ] || continue
        on_disk "$node" rm -rf "/tmp/$node/$volume" "/tmp/$node/$volume.delayed" || continue
        kubectl delete persistentvolume "$volume" --ignore-not-found --wait=false
    done &

fields='{.status.phase} {.metadata.namespace} {.metadata.name} {.metadata.uid} {.spec.resources.requests.storage}'
fields="$fields {.spec.accessModes} {.spec.storageClassName}"
fields="$fields {.metadata.annotations.volume\.kubernetes\.io/storage-provisioner}"
fields="$fields {.metadata.annotations.volume\.kubernetes\.io/selected-node} {.spec.volumeName}"
watch persistentvolumeclaims "$fields" |
    while read -r phase namespace claim uid size modes class requested node bound; do
        [ "$phase $requested" = "Pending $provisioner" ] && [ -n "$node" ] && [ -z "$bound" ] || continue
        on_disk "$node" mkdir -p -m 777 "/tmp/$node/pvc-$uid" || continue
        kubectl create --validate=false --filename=- <<END
apiVersion: v1
kind: PersistentVolume
metadata:
  name: pvc-$uid
  labels: {node: $node}
  annotations: {pv.kubernetes.io/provisioned-by: $provisioner}
spec:
  accessModes: $modes
  capacity: {storage: "$size"}
  claimRef: {apiVersion: v1, kind: PersistentVolumeClaim, namespace: "$namespace", name: "$claim", uid: "$uid"}
  local: {path: /tmp/volumes/pvc-$uid}
  nodeAffinity:
    required:
      nodeSelectorTerms:
      - matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [$node]}]
  persistentVolumeReclaimPolicy: Delete
  storageClassName: "$class"
END
    done
