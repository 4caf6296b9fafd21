# The networks and volumes of Docker containers that need a distribution's kernel, beside Docker's own daemon.
connect_neighbour
trap 'docker ps -aqf label=host | xargs -r docker rm -f >/dev/null; systemctl stop ksmbd nfs-server; disconnect_neighbour' EXIT
mkdir -p outside && echo outside >outside/index.html
neighbour busybox httpd -p 80 -h outside
quiet() { "$@" >/dev/null; }
subnet() { "$1" network inspect --format '{{(index .IPAM.Config 0).Subnet}}' "$2"; }

# The engines keep out of each other's subnets, and a network's members reach each other although Docker filters bridges.
systemctl start docker
modprobe br_netfilter
refused 'of the interface docker0' docker network create --subnet "$(subnet peer bridge)" taken
quiet docker run -d --label host --name member box serve member
eventually '^member$' docker run --rm box wget -qO- "$(field member .NetworkSettings.IPAddress)"

# ipvlan, and macvlan on a VLAN that the engine creates and removes.
quiet docker network create -d ipvlan -o parent=lan --subnet 198.51.100.0/24 --ip-range 198.51.100.128/25 layer2
is outside docker run --rm --network layer2 box wget -qO- 198.51.100.2
quiet docker network create -d ipvlan -o parent=lan -o ipvlan_mode=l3 --subnet 203.0.113.0/24 layer3
neighbour ip route add 203.0.113.0/24 via 198.51.100.1
is outside docker run --rm --network layer3 box wget -qO- 198.51.100.2
neighbour sh -c 'ip link add vlan up link eth0 type vlan id 10 && ip addr add 198.18.0.2/24 dev vlan'
quiet docker network create -d macvlan -o parent=lan.10 --subnet 198.18.0.0/24 --ip-range 198.18.0.128/25 tagged
is outside docker run --rm --network tagged box wget -qO- 198.18.0.2
quiet docker network rm layer2 layer3 tagged
refused 'does not exist' ip link show lan.10

# NFS and SMB servers on this machine. An empty volume gets the image's files.
mkdir -p /srv/{nfs,smb} && chmod 777 /srv/smb
systemctl start nfs-server
exportfs -o rw,no_root_squash,no_subtree_check 127.0.0.1:/srv/nfs
quiet docker volume create -o type=nfs -o o=addr=guest,nfsvers=4 -o device=:/srv/nfs nfs
printf '[global]\ninterfaces = lo\nbind interfaces only = yes\n[share]\npath = /srv/smb\nread only = no\nforce user = root\nforce group = root\n' >/etc/ksmbd/ksmbd.conf
quiet ksmbd.adduser --password secret user
systemctl start ksmbd
quiet docker volume create -o type=cifs -o o=username=user,password=secret -o device=//guest/share smb
for kind in nfs smb; do
    eventually '^seed$' docker run --rm -v $kind:/seeded box sh -c 'echo written > /seeded/new; cat /seeded/file'
    is written cat /srv/$kind/new
done
exits 1 grep -E ' (nfs4|cifs) ' /proc/mounts
quiet docker volume create -o type=cifs -o o=username=user,password=wrong -o device=//guest/share denied
refused 'cannot mount //guest/share as volume denied: Permission denied' docker run --rm -v denied:/data box true
quiet docker volume rm nfs smb denied
is written cat /srv/nfs/new

# With the node's cgroup namespace, a container sees the whole tree and leaves its options alone.
options=$(findmnt --noheadings --output OPTIONS /sys/fs/cgroup)
has 'Read-only' docker run --rm --cgroupns host box sh -c 'mkdir /sys/fs/cgroup/system.slice/new 2>&1; true'
is "$options" findmnt --noheadings --output OPTIONS /sys/fs/cgroup
