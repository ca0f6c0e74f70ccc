# The init process of a node, in new namespaces. It builds a root file system from this machine's binaries and the
# cluster's directory, which receives all writes, and then executes `pause`. The mounts are private and disappear with
# the node.
#
# Arguments: the directories of the cluster, of Kubernetes and of pause, the etcd binary, then the arguments for pause.
set -eu
cluster=$1 components=$2 processes=$3 etcd=$4
shift 4

# Wait until the parent has recorded this process. If the parent exits first, the pipe closes and the script fails.
read -r _

root=$cluster/root
mkdir -p "$root" "$cluster/var/lib" "$cluster/var/log" "$cluster/tmp"
mount -t tmpfs -o mode=755 druid-node "$root"
for name in bin sbin lib lib32 lib64 libx32; do
    if [ -L "/$name" ]; then
        cp -P "/$name" "$root/"
    elif [ -d "/$name" ]; then
        mkdir "$root/$name"
        mount --rbind "/$name" "$root/$name"
    fi
done
mkdir "$root/usr" "$root/etc" "$root/dev" "$root/proc" "$root/sys" "$root/run" "$root/var" "$root/tmp" \
    "$root/root" "$root/node" "$root/components" "$root/processes" "$root/outside"
: >"$root/etcd"
mount --rbind /usr "$root/usr"
mount -o remount,bind,ro "$root/usr"
# Local stores default to /etc/gardener, so the node gets its own directory there.
mkdir "$root/etc-of-machine" "$root/etc/gardener"
mount --rbind /etc "$root/etc-of-machine"
mount -o remount,bind,ro "$root/etc-of-machine"
for path in /etc/* /etc/.[!.]*; do
    name=${path#/etc/}
    if [ "$name" != gardener ] && { [ -e "$path" ] || [ -L "$path" ]; }; then
        ln -s "/etc-of-machine/$name" "$root/etc/$name"
    fi
done
mkdir -p "$cluster/var/gardener"
mount --bind "$cluster/var/gardener" "$root/etc/gardener"
mount --rbind /dev "$root/dev"
mount -t proc proc "$root/proc"
mount -t sysfs sysfs "$root/sys"
mount --rbind /sys/fs/cgroup "$root/sys/fs/cgroup"
# crun supports cgroup v1 or v2, but not the hybrid mode.
if mountpoint -q "$root/sys/fs/cgroup/unified"; then
    umount "$root/sys/fs/cgroup/unified"
fi
mount --bind "$cluster/var" "$root/var"
# Keep containers off the disk that holds the volumes (/tmp). containerd syncs a container's entire file system when the
# container exits, which would delay every member's fsync.
mount -t tmpfs -o mode=755 druid-images "$root/var/lib"
mount --bind "$cluster/tmp" "$root/tmp"
mount --bind "$cluster" "$root/node"
mount --bind "$components" "$root/components"
mount --bind "$processes" "$root/processes"
mount --bind "$etcd" "$root/etcd"
ln -s /run "$root/var/run"

# The kubelet sets these machine-wide sysctls. Redirect its writes to copies.
mkdir "$root/run/sysctl"
for name in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops \
    kernel/keys/root_maxkeys kernel/keys/root_maxbytes; do
    if [ -e "/proc/sys/$name" ]; then
        copy=$root/run/sysctl/$(echo "$name" | tr / .)
        cat "/proc/sys/$name" >"$copy"
        mount --bind "$copy" "$root/proc/sys/$name"
    fi
done

cd "$root"
pivot_root . outside
cd /
umount -l /outside
rmdir /outside

hostname node-0
ip link set lo up
echo 1 >/proc/sys/net/ipv4/ip_forward
: >/run/entered
exec /processes/pause "$@"
