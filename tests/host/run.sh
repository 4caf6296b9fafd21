# Usage: run.sh [SCENARIO...], with the variables that `cargo xtask test-host` sets.
#
# Boots a fresh guest, installs the previous release, upgrades it, and runs the scenarios there. Each one leaves the cluster
# running for the next. If the first scenario is `install`, the guest begins with the new package instead.
# `production` begins by purging Bireme, so it is the last scenario, or the only one.
set -uo pipefail
here=$(realpath "$(dirname "$0")")
first=upgrade
if [ "${1:-}" = install ]; then first=install; shift; fi
scenarios=${*:-containers resize wasm networks storage rootless nested firewalls resolver wireguard traffic reboot power_cut removal production}
if [ "$scenarios" = production ]; then first=production scenarios=; fi
work=$(mktemp -d)
export VM_HTTPS_PORT=2443
. "$here/visitor.sh"
guest() { bash "$here/guest.sh" "$@"; }
trap 'guest reset; rm -rf "$work"' EXIT
trap exit INT TERM

inside() { guest run "cd /opt/test && bash -c '. docker/prelude.sh; . host/prelude.sh; . host/$1.sh; ${2:-}'" </dev/null; }

# The package of the previous release: its binary, with its own units and scripts.
old_package() {
    local root=$work/old file packaging=$OLD_COMMIT:xtask/packaging
    while read -r file target; do
        git show "$packaging/$file" | install -D -m 755 /dev/stdin "$root/$target" || return
    done <<END
debian/preinst DEBIAN/preinst
debian/postinst DEBIAN/postinst
debian/prerm DEBIAN/prerm
debian/postrm DEBIAN/postrm
end-pods usr/lib/bireme/end-pods
bireme.service usr/lib/systemd/system/bireme.service
bireme-pods.service usr/lib/systemd/system/bireme-pods.service
up.yaml etc/bireme/up.yaml
firewall/ufw etc/ufw/applications.d/bireme
END
    chmod 644 "$root"/usr/lib/systemd/system/* "$root/etc/bireme/up.yaml" "$root/etc/ufw/applications.d/bireme"
    git show "$packaging/debian/conffiles" >"$root/DEBIAN/conffiles"
    { echo 'Version: 0.2.0'; dpkg-deb --field "$PACKAGE" Package Architecture Maintainer Depends Description; } >"$root/DEBIAN/control"
    install -D -s "$OLD_BINARY" "$root/usr/bin/bireme" && dpkg-deb --root-owner-group -Znone --build "$root" "$work/old.deb" >/dev/null
}

prepare() {
    # The disk is built again when its recipe changes.
    cmp -s "$here/guest.sh" "$VM_DIR/recipe" || { guest build && cp "$here/guest.sh" "$VM_DIR/recipe"; } || return
    { [ $first != upgrade ] || old_package; } && cp "$PACKAGE" "$work/new.deb" && guest reset && guest up &&
        guest copy "$here" "$here/../docker" "$work"/*.deb "$TOOLS/kubectl-1.37/kubectl" "$TRAFFIC" \
            samples/fixtures/{storage-http,http-cases,memory-cases}.wasm /opt/test
}

reboot() { inside restarts before_reboot && guest reboot && inside restarts after_reboot; }

# The writers print what was acknowledged, so that the list is outside the guest when it loses power.
power_cut() {
    inside restarts prepare_writes || return
    inside restarts write_until_stopped >"$work/acknowledged" &
    local writers=$! kind
    for kind in api database store; do
        until [ "$(grep -c "^$kind " "$work/acknowledged")" -ge 20 ]; do
            kill -0 $writers || return
            sleep 0.2
        done
    done
    guest powercut
    wait $writers
    guest up && guest copy "$work/acknowledged" /opt/test && inside restarts check_writes
}

# The previous release lacks settings of the page, so the upgrade is to the same files with a higher version.
production() {
    local files=$work/production
    mkdir "$files" && dpkg-deb --raw-extract "$PACKAGE" "$work/next" && sed -i '/^Version:/s/$/+next/' "$work/next/DEBIAN/control" &&
        dpkg-deb --root-owner-group -Znone --build "$work/next" "$files/bireme-new.deb" >/dev/null &&
        ln -s "$PACKAGE" "$files/bireme.deb" &&
        ln -s "$WEED" "$(command -v pebble)" "$(command -v pebble-challtestsrv)" "$PWD/docs/start/production.md" \
            "$PWD/samples/hello/frontend/hello-frontend.wasm" "$files" &&
        guest copy "$files" "$here/../manual/follow.sh" /opt/test && inside production && reboot_site
}

# The site returns by itself, with its data and its certificate, although the CA and the bucket are gone.
reboot_site() {
    local domain=www.site.test
    page() { curl --silent --show-error --max-time 10 --noproxy '*' --cacert "$work/root.crt" --connect-to "::127.0.0.1:$VM_HTTPS_PORT" https://$domain/; }
    await_site() {
        local deadline=$((SECONDS + 900))
        until [ "$(page 2>&1)" = "$OPEN" ]; do ((SECONDS < deadline)) && sleep 1 || return; done
    }
    restart() { guest reboot && await_site; }

    guest run 'cat /opt/test/production/root.crt' </dev/null >"$work/root.crt" &&
        inside visitor ". ./follow.sh; open_page production/production.md; follow \"2. Turn on the firewall\"" &&
        await_site && during 'the reboot' restart &&
        inside visitor 'is "$(cat production/checksums)" kubectl exec -n site deployment/site -c backend -- sh -c "busybox sha256sum /data/*"'
}

prepare || { echo "cannot prepare the guest" >&2; exit 1; }
passed=0 failed=0
for scenario in $first $scenarios; do
    start=$SECONDS
    if if declare -F "$scenario" >/dev/null; then "$scenario"; else inside "$scenario"; fi; then
        echo "$scenario: ok ($((SECONDS - start)) s)"
        passed=$((passed + 1))
    else
        echo "$scenario: FAILED"
        guest run 'journalctl -u bireme -n 20 --no-pager; tail -n 30 /var/lib/bireme/node.log' </dev/null
        failed=$((failed + 1))
        [ "$scenario" != $first ] || break
    fi
done
echo "$passed passed, $failed failed"
[ $failed = 0 ]
