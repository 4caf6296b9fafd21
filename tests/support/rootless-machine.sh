# Usage: rootless-machine.sh COMMAND...
#
# Runs a command as root on a machine whose user `tester` has the prerequisites of rootless mode. ROOTLESS_USER is that
# user's ID. The machine is a mount and a network namespace, so the real one stays as it is.
set -euo pipefail
[ -n "${ROOTLESS_USER:-}" ] || ROOTLESS_USER=$((62000 + $$ % 2000)) exec unshare --mount --net bash "$0" "$@"

layers=$(mktemp -d)
mount -t tmpfs tmpfs "$layers" && mkdir "$layers"/{upper,work}
mount -t overlay overlay -o "lowerdir=/etc,upperdir=$layers/upper,workdir=$layers/work" /etc
umount --lazy "$layers" && rmdir "$layers"

# The tutorial's build tools ignore HOME, and need a home directory for their cache. In the overlay, it leaves nothing behind.
install --directory --owner "$ROOTLESS_USER" --group "$ROOTLESS_USER" /etc/tester
echo "tester:x:$ROOTLESS_USER:$ROOTLESS_USER::/etc/tester:/bin/sh" >> /etc/passwd
echo "tester:x:$ROOTLESS_USER:" >> /etc/group
echo "tester:$((ROOTLESS_USER * 65536 % 1000000000 + 1000000)):65536" | tee /etc/subuid > /etc/subgid
echo 'nameserver 127.0.0.53' > /etc/resolv.conf.new && mv /etc/resolv.conf.new /etc/resolv.conf
mkdir -p /dev/net
mount -t tmpfs -o mode=755 tmpfs /dev/net && mknod -m 666 /dev/net/tun c 10 200

# The host has a second address, which stands for other machines.
ip link set lo up
ip link add eth0 type veth peer name eth1
ip address add 192.0.2.10/24 dev eth0 && ip address add 192.0.2.20/32 dev lo
ip link set eth0 up && ip link set eth1 up && ip route add default via 192.0.2.1

exec "$@"
