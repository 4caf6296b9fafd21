# With systemd-resolved, pods and containers resolve the domains of a VPN, as the machine does.
cleanup() {
    systemctl stop systemd-resolved
    rm /etc/resolv.conf && touch /etc/resolv.conf
    for name in home office; do ip netns pids $name | xargs -r kill; ip link del $name; ip netns del $name; done
}
trap cleanup EXIT
systemctl start systemd-resolved
ln -sf /run/systemd/resolve/stub-resolv.conf /etc/resolv.conf

# network NAME PREFIX: a link with a name server behind it.
network() {
    ip netns add "$1"
    ip link add "$1" up type veth peer name eth0 netns "$1"
    ip addr add "$2.1/24" dev "$1"
    ip -n "$1" addr add "$2.2/24" dev eth0
    ip -n "$1" link set eth0 up
    ip netns exec "$1" dnsmasq --no-resolv --no-hosts --pid-file --local=/#/ --host-record="git.$1.example,$1,$2.9"
    resolvectl dns "$1" "$2.2"
}
network home 192.0.2
network office 203.0.113
resolvectl domain office '~office.example'

# The node reads the machine's settings every five seconds.
eventually 192.0.2.9 kubectl exec client-0 -- nslookup -type=a git.home.example.
has 203.0.113.9 kubectl exec client-0 -- nslookup -type=a git.office.example.
has 203.0.113.9 docker run --rm box nslookup -type=a git.office.example.
# systemd-resolved itself refuses names with a single label.
has 192.0.2.9 kubectl exec client-0 -- nslookup -type=a home.
