# The steps that run as root in the arm64 guest.
[ "$(hostname)" = guest ] || fail "these steps change the machine: run them with cargo xtask test-arm64"

install_release() {
    is 'aarch64 16384' echo "$(uname -m) $(getconf PAGESIZE)"

    # A published release lists the files of both architectures.
    printf '%064d  bireme-0.0.0-x86_64-linux.tar.gz\n' 0 >> release/SHA256SUMS
    has 'Installed bireme' sh release/install.sh --url "file://$PWD/release" --prefix /opt/script

    dpkg --install release/*_arm64.deb
    has 'guest +Ready' bireme get nodes
    systemctl stop bireme
    bireme down
    dpkg --purge bireme
    ln -s /opt/script/bin/bireme /usr/local/bin/
}

run_demo() { has nonce bireme demo; }

# join TOKEN TIME: becomes a worker of the cluster on the neighbour.
join() {
    local link
    link=$(ip -o link | awk -F': ' '/52:54:00:00:00:02/ {print $2}')
    ip link set "$link" up
    ip address replace 198.51.100.2/24 dev "$link"
    # The guest's clock counts instructions, so it is behind after the other scenarios.
    date --set "@$2" >/dev/null
    systemd-run --quiet --unit worker --setenv "BIREME_TOKEN=$1" -p KillMode=process \
        /usr/local/bin/bireme node --join 198.51.100.1:6443 --data-dir /var/lib/worker --node-name arm
}
