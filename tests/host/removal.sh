# Removes the package, installs it again, and purges it, behind ufw.
ufw allow 22/tcp >/dev/null
ufw --force enable >/dev/null
name=$(instance)
eventually "$name" iptables -S
traces() { { nft list tables; iptables -S; ip6tables -S; ip -brief link; ls /run/NetworkManager/conf.d; } | grep "$name" || true; }

kubectl create ingress last --rule 'last.example/*=web:80' >/dev/null
eventually '^web$' get --header 'Host: last.example' 10.0.2.15
for program in bireme-ingress bireme-dns; do has . pgrep -x $program; done
processes() { pgrep --list-full -x 'bireme.*|exe' || true; pgrep --list-full -f '^(/usr/bin/)?bireme' || true; }

dpkg --remove bireme >/dev/null
is '' processes
is '' traces
exits 1 pgrep -f 'serve (web|client|published)$'
exits 0 test -e /var/lib/bireme/server

dpkg --install new.deb >/dev/null
is enabled systemctl is-enabled bireme
is active systemctl is-active bireme
eventually . pgrep -f 'serve client$'
ready pod/web-0 pod/client-0
check_pod_network

# An upgrade respects the administrator's choice.
systemctl disable --quiet bireme
dpkg --install new.deb >/dev/null
exits 1 systemctl is-enabled bireme

dpkg --purge bireme >/dev/null
is '' processes
is '' traces
is '' find /etc /var/lib /run /usr/lib /sys/fs/cgroup -maxdepth 3 -name '*bireme*' -not -name '*.sock' -not -path '*/systemd/*' -not -path '*.slice/*'
ufw --force reset >/dev/null
