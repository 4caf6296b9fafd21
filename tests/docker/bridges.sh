# The steps of the tests in networks.rs.
network() { docker network create "$@" >/dev/null; }
start() { docker run -d --stop-timeout 0 --name "$@" >/dev/null; }
inside() { docker exec "$1" sh -c "$2"; }
address() { field "$1" "(index .NetworkSettings.Networks \"$2\").${3:-IPAddress}"; }
subnet() { docker network inspect --format '{{(index .IPAM.Config 0).Subnet}}' "$1"; }

# reaches CLIENT ADDRESS ANSWER; misses CLIENT ADDRESS
reaches() { PATIENCE=30 eventually "^$3\$" inside "$1" "timeout 10 wget -qO- '$2'"; }
misses() { is '' inside "$1" "(timeout 0.5 wget -qO- '$2'; true) 2>/dev/null"; }

# Another machine, 198.51.100.2, whose server answers with the address of its client.
connect_machine() {
    unshare --net sleep 9999 &
    machine=$!
    trap 'kill $(jobs -p)' EXIT
    until [ "$(readlink /proc/$machine/ns/net)" != "$(readlink /proc/self/ns/net)" ]; do sleep 0.01; done
    ip link add lan up type veth peer name eth0 netns $machine
    ip addr add 198.51.100.1/24 dev lan
    outside sh -c 'ip link set lo up; ip link set eth0 up; ip addr add 198.51.100.2/24 dev eth0; ip route add default via 198.51.100.1'

    mkdir -p machine/cgi-bin
    printf '#!/bin/sh\nprintf "\\r\\n%%s\\n" "$REMOTE_ADDR"\n' > machine/cgi-bin/index.cgi
    chmod +x machine/cgi-bin/index.cgi
    nsenter --net=/proc/$machine/ns/net busybox httpd -f -p 0.0.0.0:80 -h machine &
}
outside() { nsenter --net=/proc/$machine/ns/net "$@"; }

use_the_link() {
    import_box
    network --subnet 198.18.0.0/24 --gateway 198.18.0.254 lan
    docker run --rm --network lan box true
    eventually '^0$' sh -c 'ip -o link show type veth | wc -l'
    start router --network lan --ip 198.18.0.9 --cap-add NET_ADMIN --sysctl net.ipv4.icmp_echo_ignore_broadcasts=0 box serve router
    start client --network lan --cap-add NET_ADMIN box sleep 9999
    is 198.18.0.1 address client lan
    has '^default via 198.18.0.254 dev eth0' inside client 'ip route'

    # Multicast, a virtual IP, and a member as a router.
    inside router 'ip addr add 198.18.0.99/24 dev eth0; ip addr add 198.19.0.1/32 dev lo'
    inside client 'ip route add 198.19.0.0/24 via 198.18.0.9'
    has 'from 198.18.0.9' inside client 'ping -c 1 -W 10 224.0.0.1'
    reaches client 198.18.0.99 router
    reaches client 198.19.0.1 router

    # A server on port 53 of all addresses does not disturb the container's resolver, over UDP or TCP.
    start dns --network lan -p 127.0.0.1:8053:53 box sh -c 'httpd -f -p 0.0.0.0:53 -h /seeded'
    eventually '^seed$' get 127.0.0.1:8053/file
    reaches dns 127.0.0.1:53/file seed
    reaches dns router router
    eventually 'c6 12 00 09$' inside dns "printf '\0\30\0\1\1\0\0\1\0\0\0\0\0\0\6router\0\0\1\0\1' | timeout 2 nc 127.0.0.11 53 | od -An -tx1 -w99"

    # A published port reaches a server that is bound to its own address, also from its network and from itself.
    start bound --network lan --ip 198.18.0.10 -p 8080:80 box httpd -f -p 198.18.0.10:80 -h /seeded
    eventually '^seed$' get 127.0.0.1:8080/file
    for container in client bound; do reaches $container 198.18.0.254:8080/file seed; done

    # A disconnection ends open connections, and the container's own name follows its addresses.
    docker exec -d router sh -c 'sleep 9999 | nc -l -p 7000 > /tmp/beats'
    docker exec -d client sh -c 'until while echo beat; do sleep 0.05; done | nc router 7000; do sleep 0.1; done'
    eventually beat inside router 'cat /tmp/beats'
    docker network disconnect lan client
    is 0 inside router 'before=$(wc -l < /tmp/beats); sleep 0.5; echo $(($(wc -l < /tmp/beats) - before))'
    is lo inside client 'ls /sys/class/net'
    docker network connect bridge client
    is "$(address client bridge)" inside client 'hostname -i'

    # Nothing is left of removed networks.
    docker rm --force router client dns bound
    docker network rm lan
    is '' ip -o addr show to 198.18.0.0/24
}

use_options() {
    import_box
    connect_machine
    local bridge=com.docker.network.bridge
    network -o $bridge.name=br-mail -o com.docker.network.driver.mtu=1400 -o com.docker.network.enable_ipv6=false \
        -o $bridge.host_binding_ipv4=127.0.0.1 mail
    start mail --network name=mail,driver-opt=com.docker.network.endpoint.ifname=post -p 8080:80 box serve mail
    is 1400 inside mail 'cat /sys/class/net/post/mtu'
    has "mtu 1400 .*master br-mail" ip link show master br-mail
    is '80/tcp -> 127.0.0.1:8080' docker port mail
    eventually '^mail$' get 127.0.0.1:8080
    reaches mail 198.51.100.2 198.51.100.1
    refused 'belongs to network mail' network -o $bridge.name=br-mail other
    refused 'another program has created an interface lan' network -o $bridge.name=lan other
    has lan ip link

    network -o $bridge.enable_ip_masquerade=false routed
    start routed --network routed box sleep 9999
    reaches routed 198.51.100.2 "$(address routed routed)"

    # The network with the highest priority has the default route.
    docker network connect --gw-priority 1 routed mail
    reaches mail 198.51.100.2 "$(address mail routed)"
    is '80/tcp -> 0.0.0.0:8080' docker port mail

    # Members of an isolated network cannot use the gateway as a detour.
    network -o $bridge.enable_icc=false isolated
    for name in left right; do start $name --network isolated --cap-add NET_ADMIN box serve $name; done
    inside left "ip route add $(address right isolated) via $(address left isolated Gateway)"
    inside right "ip route add $(address left isolated) via $(address left isolated Gateway)"
    eventually '^right$' get "$(address right isolated)"
    misses left right

    network --ipv6 six
    start six --network six -p 8086:80 box serve six
    start seven --network six box sleep 9999
    reaches seven "http://[$(address six six GlobalIPv6Address)]/" six
    has six.six inside seven "nslookup $(address six six GlobalIPv6Address)"
    is six get "[$(address six six IPv6Gateway)]:8086"

    network -d macvlan -o parent=lan --subnet 198.51.100.0/24 --ip-range 198.51.100.128/25 office
    start printer --network office box serve printer
    reaches printer 198.51.100.2 198.51.100.128
    docker restart printer
    eventually '^printer$' outside curl --silent --max-time 5 198.51.100.128
    docker network disconnect office printer
    is lo inside printer 'ls /sys/class/net'
    docker network rm office
    has lan ip link
    refused 'the interface none does not exist' network -d macvlan -o parent=none office
}

cross_the_node() {
    import_box
    connect_machine
    "$KUBECTL" apply -f - <<END
{apiVersion: v1, kind: Pod, metadata: {name: web, labels: {app: web}}, spec: {terminationGracePeriodSeconds: 0,
  containers: [{name: main, image: box, imagePullPolicy: Never, command: [serve, pod]}]}}
END
    network -o com.docker.network.bridge.name=br-named named
    network --internal sealed
    start public --network bridge -p 8080:80 box sh -c 'httpd -p 81 -h /seeded; serve public'
    start named --network named box sleep 9999
    start sealed --network sealed box sleep 9999
    local public pod service name
    public=$(address public bridge)

    # Services whose endpoints are a pod, another machine, and a port that the container has not published.
    "$KUBECTL" expose pod web --port 80
    for service in machine:198.51.100.2:80 hidden:$public:81; do
        IFS=: read -r name ip port <<< "$service"
        "$KUBECTL" apply -f - <<END
{apiVersion: v1, kind: Service, metadata: {name: $name}, spec: {ports: [{port: 80}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: $name, labels: {kubernetes.io/service-name: $name}},
  addressType: IPv4, endpoints: [{addresses: [$ip]}], ports: [{name: "", port: $port}]}
END
    done
    "$KUBECTL" wait --for condition=Ready --timeout 3m pod/web
    pod=$("$KUBECTL" get pod web -o 'jsonpath={.status.podIP}')

    for name in public named; do
        reaches $name web.default.svc.cluster.local pod
        reaches $name machine.default.svc.cluster.local 198.51.100.1
        reaches $name host.docker.internal:8080 public
        has . inside $name 'printf "GET / HTTP/1.0\r\n\r\n" | nc -w 10 kubernetes.default.svc.cluster.local 443 | od -An'
        misses $name "$pod"
    done
    misses sealed "$("$KUBECTL" get service web -o 'jsonpath={.spec.clusterIP}')"

    # Nested engines ignore a DNS server on the loopback, so they get another one.
    start engine --privileged box sleep 9999
    reaches engine host.docker.internal:8080 public
    has 'Name:.web.default' inside engine 'nslookup -type=a web.default.svc.cluster.local $(awk "/^nameserver 10/ {print \$2}" /etc/resolv.conf | grep . || echo none)'
    docker network connect named engine
    is 'nameserver 127.0.0.11' inside engine 'grep nameserver /etc/resolv.conf'

    is public "$KUBECTL" exec web -- wget -qO- 198.51.100.1:8080
    is public outside curl --silent --max-time 5 198.51.100.1:8080
    for target in "$public" hidden/file; do exits 143 "$KUBECTL" exec web -- timeout 0.5 wget -qO- "$target"; done
    exits 28 outside curl --silent --max-time 0.5 "$public"

    # The rules return after a flush.
    nft flush ruleset
    eventually '^public$' get 127.0.0.1:8080
    misses named "$public"
}

allocate_subnets() {
    is 198.18.0.0/24 subnet bridge
    ip link add docker0 up type bridge
    ip addr add 198.18.1.1/24 dev docker0
    ip route add 198.18.2.128/25 via 198.18.1.2
    network first
    is 198.18.3.0/24 subnet first
    refused 'fully subnetted' network second
    refused '198.18.1.0/24 of the interface docker0' network --subnet 198.18.1.0/25 second
    refused 'Pool overlaps' network --subnet 198.18.3.128/25 second
    docker network rm first
    network second
    is 198.18.3.0/24 subnet second
}

# These three steps begin with the previous release in the suite `upgrade`.
start_neighbours() {
    import_box
    network plain
    network --subnet 198.18.0.0/24 fixed
    network --internal sealed
    for name in plain fixed sealed; do
        # This server is bound to the address that it has now.
        start $name-old --network $name box sh -c 'hostname > /tmp/index.html; exec httpd -f -p $(hostname -i):80 -h /tmp'
        start $name-new --network $name box serve new
    done
    start published --network plain -p 127.0.0.1:8080:80 box serve published
    docker create --name stopped --network fixed --ip 198.18.0.77 box serve stopped
    docker inspect --format '{{.State.Pid}}' {plain,fixed,sealed}-old published > pids
}
check_neighbours() {
    for name in plain fixed sealed; do
        reaches $name-old $name-new new
        reaches $name-new $name-old "$(field $name-old .Config.Hostname)"
    done
    misses fixed-old "$(address plain-new plain)"
    misses fixed-new "$(address plain-old plain)"
    misses sealed-old "$(address plain-new plain Gateway):8080"
    eventually '^published$' get 127.0.0.1:8080
}
restart_neighbours() {
    check_neighbours
    docker restart {plain,fixed,sealed}-new stopped
    check_neighbours
    reaches fixed-old 198.18.0.77 stopped

    network later
    start later --network later box serve later
    docker network connect later published
    reaches published later later
    reaches later published published
    docker network disconnect plain published
    misses published "$(address plain-new plain)"
    misses published "$(address plain-old plain)"
    is "$(cat pids)" docker inspect --format '{{.State.Pid}}' {plain,fixed,sealed}-old published
}
restart_the_rest() {
    check_neighbours
    docker restart {plain,fixed,sealed}-old published
    check_neighbours
}

# Checks lines of `fetch ADDRESS ANSWER` and `resolve NAME ADDRESSES` at the same time. `-` stands for no answer.
PROBE='fetch() { timeout $2 wget -qO- $1; }
resolve() { timeout $2 nslookup -type=a $1 | sed -n "s/^Address: *\(198[0-9.]*\)$/\1/p"; }
while read -r probe target expected; do
    (
        if [ $expected = - ]; then
            found=$($probe $target 0.3)
        else
            for try in $(seq 100); do found=$($probe $target 10); [ -n "$found" ] && break; sleep 0.1; done
        fi
        echo "${found:--}" | grep -qxE -- "$expected" || echo "$probe $target: ${found:--} instead of $expected"
    ) 2>/dev/null &
done; wait'
changes=''

# Reads such lines, each with the client in front: a container, or `node`.
check_model() {
    local lines client wrong
    lines=$(cat)
    wrong=$(for client in $(cut -d ' ' -f 1 <<< "$lines" | sort -u); do
        shell=(docker exec -i "$client" sh)
        [ "$client" != node ] || shell=(busybox sh)
        sed -n "s/^$client //p" <<< "$lines" | "${shell[@]}" -c "$PROBE" 2>&1 | sed "s/^/$client: /" &
    done; wait)
    [ -z "$wrong" ] || fail "$wrong"$'\n'"after these commands:$changes"
}
