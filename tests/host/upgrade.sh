# Installs the previous release, starts pods and a container, and upgrades while they run.
first_package=old.deb
. host/install.sh

# The new release takes over the exceptions in Docker's rules.
systemctl start docker
iptables -P FORWARD DROP
systemctl restart bireme
eventually 'bireme-.*ACCEPT' iptables -S

processes=$(pgrep -f 'serve (web|client|published)$')
dpkg --force-confold --install new.deb >/dev/null
is active systemctl is-active bireme
eventually "bireme.$(dpkg-query -Wf '${Version}' bireme)" value node/guest .status.nodeInfo.kubeletVersion
is "$processes" pgrep -f 'serve (web|client|published)$'
is 0 value pod/web-0 '.status.containerStatuses[0].restartCount'
is works kubectl exec web-0 -- echo works
is published get 127.0.0.1:8080
check_pod_network
