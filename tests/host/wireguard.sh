# Adds a second node, captures the traffic between the two, and turns encryption on. NetworkManager and ufw run beside them.
cleanup() {
    systemctl stop worker NetworkManager
    ufw --force reset >/dev/null
    kubectl delete pod/remote node/worker --force --ignore-not-found >/dev/null 2>&1
    neighbour bireme down --data-dir /var/lib/worker >/dev/null
    rm -rf /var/lib/worker /etc/modprobe.d/no-wireguard.conf
    configure 'network: {encryption: none}'
    systemctl restart bireme
    disconnect_neighbour
}
connect_neighbour
trap cleanup EXIT
printf '[keyfile]\nunmanaged-devices=interface-name:en*;interface-name:lan\n' >/etc/NetworkManager/conf.d/guest.conf
systemctl start NetworkManager

CONFIGURATION=('listen: 198.51.100.1:6443' 'nodeIPs: [198.51.100.1]')
configure "${CONFIGURATION[@]}"
systemctl restart bireme
# The token stays out of the unit's description.
BIREME_TOKEN=$(bireme token) systemd-run --quiet --unit worker --setenv BIREME_TOKEN -p NetworkNamespacePath=/run/netns/neighbour \
    -p PrivateMounts=no -p KillMode=process bireme node --join 198.51.100.1:6443 --data-dir /var/lib/worker --node-name worker
eventually 'worker +Ready' kubectl get nodes
docker save box | bireme image import --node worker - >/dev/null
pod remote 'nodeName: worker'
ready pod/remote
remote=$(value pod/remote .status.podIP) web=$(value pod/web-0 .status.podIP)

# capture COMMAND...: runs a command, and keeps the packets between the nodes.
capture() {
    rm -f capture.log
    tcpdump --immediate-mode -U -Z root -i lan -w packets.pcap 2>capture.log &
    eventually listening cat capture.log
    "$@"
    sleep 1
    kill $! && wait $!
}
exchange() {
    eventually '^remote$' in_pod client "${CURL[@]}" -H 'Secret: in-clear-text' "$remote"
    eventually '^web$' in_pod remote "${CURL[@]}" -H 'Secret: in-clear-text' "$(value service/web .spec.clusterIP)"
}
count() { tcpdump -nr packets.pcap "$1" 2>/dev/null | wc -l; }
check_no_clear_text() { exits 1 grep -a in-clear-text packets.pcap; is 0 count 'net 10.0.0.0/8 or udp port 4789'; }
capture exchange
exits 0 grep -a in-clear-text packets.pcap

# Without the kernel's module, both nodes stop their traffic and say why.
echo 'install wireguard /bin/false' >/etc/modprobe.d/no-wireguard.conf
configure "${CONFIGURATION[@]}" 'network: {encryption: wireguard}'
systemctl restart bireme
for node in guest worker; do
    eventually '^cannot encrypt.*no WireGuard' value node/$node '.status.conditions[?(@.type=="Ready")].message'
    is False value node/$node '.status.conditions[?(@.type=="Ready")].status'
done
capture eval 'unreachable in_pod client curl $remote; unreachable in_pod remote curl $web'
check_no_clear_text

# The worker has no setting of its own, and was not restarted.
rm /etc/modprobe.d/no-wireguard.conf
ready node/guest node/worker
capture exchange
check_no_clear_text
has '^[1-9]' count 'udp port 51871'
has "$(instance)-wg:unmanaged" nmcli --terse --fields DEVICE,STATE device
exits 1 grep -v :unmanaged <(nmcli --terse --fields DEVICE,STATE device | grep "^$(instance)")

# Packets of full size arrive, although the pods are older than the setting.
head -c 1000000 /dev/urandom | tee large | kubectl exec -i remote -- sh -c 'cat >/tmp/large'
in_pod client curl --silent --max-time 60 "$remote/large" | cmp - large

# A machine without a key cannot reach pods, even with a route to them.
ip netns add stranger
neighbour ip link add guest0 link eth0 netns stranger type macvlan
ip -n stranger link set guest0 up
ip -n stranger addr add 198.51.100.9/24 dev guest0
ip -n stranger route add "$web" via 198.51.100.1
has . ip netns exec stranger "${CURL[@]}" 198.51.100.1:30080
unreachable ip netns exec stranger curl "$web"
ip netns del stranger

# The tunnel outlives the agent, and a flush of the rules.
systemctl stop bireme
is remote in_pod client "${CURL[@]}" "$remote"
systemctl start bireme
nft flush ruleset
capture exchange
check_no_clear_text
has encryption nft list tables

# Behind ufw, the commands of `doctor` are all that the other node needs.
ufw allow 22/tcp >/dev/null
ufw --force enable >/dev/null
remedy=$(bireme doctor -o json | jq -r '.checks[] | select(.name == "firewall") | .remedy')
has 'ufw allow 6443/tcp && ufw allow from 198.51.100.2 to any port 10250 proto tcp && .* port 51871 proto udp' echo "$remedy"
sh -c "$remedy" >/dev/null
exchange
is works kubectl exec remote -- echo works

# A node without a setting of its own follows the cluster at once.
ufw --force reset >/dev/null
kubectl annotate namespace kube-system --overwrite bireme.dev/network-encryption=none >/dev/null
eventually '^$' value node/worker '.metadata.annotations.bireme\.dev/wireguard-endpoint'
