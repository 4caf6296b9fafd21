#!/bin/bash
# Tests the files of a release. `cargo xtask test-release` runs it in network and mount namespaces of its own.
#
# usage: release.sh RELEASE_DIRECTORY DEBIAN_DIRECTORY
set -euo pipefail
release=$1
debian=$2

scratch=$(mktemp -d)
mount -t tmpfs scratch "$scratch"
ip link set lo up
busybox httpd -f -p 127.0.0.1:8080 -h "$release" &
server=$!
trap 'kill "$server"; umount --lazy "$scratch"; rmdir "$scratch"' EXIT
trap 'echo "failed in line $LINENO: $BASH_COMMAND" >&2' ERR
cd "$release"

echo "== The checksums cover all files"
sha256sum --check --strict SHA256SUMS
files=(*)
[ "$(wc -l < SHA256SUMS)" -eq $((${#files[@]} - 1)) ]

echo "== install.sh installs the binary from a web server"
curl --fail --silent --retry 5 --retry-connrefused http://127.0.0.1:8080/install.sh |
    sh -s -- --url http://127.0.0.1:8080 --prefix "$scratch"
bireme=$scratch/bin/bireme

echo "== Both packages declare the glibc that RPM's own analysis finds"
requires=$(rpm --query --package --requires ./*.rpm)
glibc=$(grep -o 'GLIBC_[0-9][0-9.]*' <<< "$requires" | sort --version-sort | tail -1)
grep -Fx "glibc >= ${glibc#GLIBC_}" <<< "$requires"
dpkg-deb --field ./*.deb Depends | grep -F "libc6 (>= ${glibc#GLIBC_})"

echo "== The SBOMs list the crates, and that of the image also its packages"
grep -q '"pkg:cargo/tokio@' ./*-linux.cdx.json
grep -q '"pkg:cargo/tokio@' ./*-image.cdx.json
grep -q '"pkg:deb/debian/nftables@' ./*-image.cdx.json

echo "== The RPM starts, restarts and stops the service, and keeps the data"
system=$scratch/system
mkdir "$scratch"/{upper,work,system}
mount -t overlay overlay -o "lowerdir=$debian,upperdir=$scratch/upper,workdir=$scratch/work" "$system"
mkdir -p "$system/run/systemd/system" "$system/var/lib/bireme"
# The tests of the Debian package run the same scripts with a real systemd. The second start is that of the check.
cat > "$system/usr/bin/systemctl" <<'END'
#!/bin/sh
case $1 in show) echo active ;; daemon-reload | cat) ;; *) echo "$1" >> /calls ;; esac
END
# The packages of this system are dpkg's, so RPM cannot see the dependencies.
change() { rpm --root "$system" --dbpath /var/lib/rpm --nodeps "$@"; }
change --install ./*.rpm
[ "$(chroot "$system" bireme --version)" = "$("$bireme" --version)" ]
echo "# edited" >> "$system/etc/bireme/up.yaml"
change --reinstall ./*.rpm
grep -q "# edited" "$system/etc/bireme/up.yaml"
change --erase bireme
diff <(printf '%s\n' enable start start restart disable stop) "$system/calls"
[ ! -e "$system/usr/bin/bireme" ]
[ ! -e "$system/usr/share/doc/bireme" ]
[ -d "$system/var/lib/bireme" ]

echo "== The image runs the demo"
cat > "$scratch/job.yaml" <<'END'
apiVersion: batch/v1
kind: Job
metadata: {name: demo}
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      containers:
      - {name: main, image: bireme, args: [demo], securityContext: {privileged: true}}
END
"$bireme" ci --image ./*-image.tar --manifests "$scratch/job.yaml" --report "$scratch/report" -- true

echo "The release has passed all checks."
