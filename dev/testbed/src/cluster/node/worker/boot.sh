# The init process of a worker, in new namespaces inside those of the control plane. It replaces the directories that a
# node writes to with the worker's own. All but /run belong to the control plane, so they survive a power failure.
#
# Argument: the node name.
set -eu
name=$1
own=/node/nodes/$name

mkdir -p "$own/var/lib" "$own/var/log" "$own/var/gardener" "$own/tmp/volumes" "/var/lib/$name"
ln -sfn /run "$own/var/run"
mount --bind "/var/lib/$name" "$own/var/lib"
mount --rbind "$own/var" /var
mount --bind /var/gardener /etc/gardener
mount --bind "/tmp/$name" "$own/tmp/volumes"
mount --rbind "$own/tmp" /tmp

mount -t proc proc /proc
# The new /proc needs the same protection of machine-wide sysctls as the one in enter.sh.
for copy in /run/sysctl/*; do
    mount --bind "$copy" "/proc/sys/$(basename "$copy" | tr . /)"
done
mount -t tmpfs -o mode=755 druid-run /run

hostname "$name"
ip link set lo up
echo 1 >/proc/sys/net/ipv4/ip_forward
: >/run/booted
exec /processes/pause
