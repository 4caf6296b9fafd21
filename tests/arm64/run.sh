# Usage: run.sh [SCENARIO...], with the variables that `cargo xtask test-arm64` sets.
#
# Boots an arm64 guest with 16 kB pages, installs the release there, and runs the scenarios. The guest's only neighbour is
# this script's network namespace, at 198.51.100.1.
set -uo pipefail
here=$(realpath "$(dirname "$0")")
export VM_ARCH=arm64 VM_TAP=guest0
guest() { bash "$here/../host/guest.sh" "$@"; }

if [ -z "${IN_NAMESPACE:-}" ]; then
    # The disk is built again when its recipe changes.
    if ! cmp -s "$here/../host/guest.sh" "$VM_DIR/recipe"; then
        unshare --mount sh xtask/tools/with-emulation.sh bash "$here/../host/guest.sh" build || exit
        cp "$here/../host/guest.sh" "$VM_DIR/recipe"
    fi
    IN_NAMESPACE=1 exec unshare --net bash "$0" "$@"
fi

work=$(mktemp -d)
trap 'guest reset; rm -rf "$work"' EXIT
trap exit INT TERM

prepare() {
    ip link set lo up && ip tuntap add $VM_TAP mode tap && ip link set $VM_TAP up &&
        ip address add 198.51.100.1/24 dev $VM_TAP || return
    guest reset && guest up && guest copy "$here/../docker/prelude.sh" "$here/guest.sh" /opt/test &&
        guest copy "$RELEASE"/{install.sh,SHA256SUMS,*.tar.gz,*.deb} /opt/test/release
}
inside() { guest run "cd /opt/test && bash -c '. prelude.sh; . guest.sh; $*'" </dev/null; }

install() { inside install_release; }
demo() { inside run_demo; }

# The image and the RPM are installed on other systems, so they are checked from here.
packages() {
    . "$here/../docker/prelude.sh"
    is aarch64 rpm --query --package --queryformat '%{ARCH}' "$RELEASE"/*.aarch64.rpm
    is arm64 skopeo inspect --format '{{.Architecture}}' "docker-archive:$(echo "$RELEASE"/*-arm64-image.tar)"
    has 'pkg:deb/debian/nftables@.*arch=arm64' cat "$RELEASE"/*-arm64-image.cdx.json

    mkdir "$work/image"
    for layer in system bireme; do tar -xOf "$RELEASE"/*-image.tar $layer.tar | tar -xC "$work/image"; done
    has '^bireme ' unshare --mount sh xtask/tools/with-emulation.sh chroot "$work/image" bireme --version
}

# run_tests PROGRAM DIRECTORY ARGUMENT...: runs a test program in the guest, in its package's directory.
run_tests() {
    aarch64-linux-gnu-strip -o "$work/tests" "$1" && guest copy "$work/tests" /opt/test &&
        guest run "mkdir -p '$PWD/$2' && cd '$PWD/$2' && /opt/test/tests --test-threads 1 ${*:3}" </dev/null
}

sandbox() { run_tests "$TESTS_linux" node/runtime --skip vm::; }
seccomp() { run_tests "$TESTS_runtime" node/runtime linux:: sys:: zygote::; }

# The simulations are too slow under emulation, and touch no real file.
store() {
    guest copy control/store/samples "$PWD/control/store" &&
        run_tests "$TESTS_store" control/store --skip simulation:: --skip power_cut &&
        run_tests "$TESTS_kill" control/store
}

wasm() {
    guest copy samples/fixtures "$PWD/samples" && run_tests "$TESTS_wasm" node/wasm sys:: || return
    # This harness takes one filter.
    for filter in busy:: instance_reuse:: http::each_request_has_a_new_instance compile::compiler_is_confined; do
        run_tests "$TESTS_processes" node/wasm $filter || return
    done
}

mixed() { . "$here/mixed.sh"; }

prepare || { echo "cannot prepare the guest" >&2; exit 1; }
passed=0 failed=0
for scenario in install ${*:-demo packages sandbox seccomp store wasm mixed}; do
    start=$SECONDS
    # In a condition, the assertions of a scenario would not end it.
    ("$scenario")
    if [ $? = 0 ]; then
        echo "$scenario: ok ($((SECONDS - start)) s)"
        passed=$((passed + 1))
    else
        echo "$scenario: FAILED"
        failed=$((failed + 1))
    fi
done
echo "$passed passed, $failed failed"
[ $failed = 0 ]
