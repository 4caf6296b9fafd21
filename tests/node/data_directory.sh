# Starts on data directories after a reboot, and with missing parts. Runs in mount, network and PID namespaces of its own.
set -eux
bireme=$1
ip link set lo up
mount -t tmpfs run /run
mount -t tmpfs lib /var/lib
cd /var/lib

# Starts a server, and stops it once it is ready.
start() {
    : > log
    "$bireme" server --cluster-init --listen 127.0.0.1:0 --node-ip 127.0.0.1 --data-dir "$1" 2> log &
    until grep '^ready\|^error' log; do sleep 0.1; done
    grep -q '^ready' log
    kill $!
    wait $!
}
refused() {
    words=$1
    shift
    "$bireme" "$@" 2>&1 | tee -a /dev/stderr | grep "$words"
}
reboot() { rm -r /run/bireme; }
slot() { grep -o '"slot":[0-9]*' "$1/place.json"; }

mkdir disk device
mount -t tmpfs disk device
mount --bind device disk
start disk/first
first=$(slot disk/first)

# Without its disk, the cluster is not created again, and its slot is not given away.
umount disk
reboot
for command in up 'server --cluster-init' node; do
    refused '/var/lib/disk, which is not mounted' $command --data-dir disk/first
done
start second
[ "$(slot second)" != "$first" ]
mount --bind device disk

# Nor is the slot of a cluster that has not started yet.
reboot
start third
[ "$(slot third)" != "$first" ]
[ "$(slot third)" != "$(slot second)" ]

# A cluster that the machine did not know keeps its addresses, and does not run pods while another one uses them.
reboot
rm -r bireme-instances
start fourth
start disk/first
[ "$(slot fourth)" = "$first" ]
[ "$(slot disk/first)" = "$first" ]
mkdir -p "/run/bireme/$(sed 's/.*"instance":"\([a-z]*\)".*/\1/' fourth/place.json)/network"
ip address add 10.64.0.1/32 dev lo
refused 'fourth uses the same pod and Service CIDRs' up --data-dir disk/first

# The loss of the server's files creates no empty cluster, but a deleted data directory can be used again.
rm -r disk/first/server
refused 'server is missing or empty' up --data-dir disk/first
refused 'server is missing or empty' server --cluster-init --data-dir disk/first
rm -r disk/first
start disk/first
