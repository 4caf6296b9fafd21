# Packs the files that `cargo xtask release` has staged. That command defines the bireme_* macros.

# The binary is stripped and the man pages are compressed already.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w9.zstdio

Name: bireme
Version: %{bireme_version}
Release: 1
Summary: Kubernetes-compatible cluster for containers and WebAssembly
License: Apache-2.0
Packager: %{bireme_maintainer}
%{?bireme_homepage:URL: %{bireme_homepage}}
Requires: glibc >= %{bireme_glibc}
Requires: nftables
Requires: coreutils
Requires: sed
Requires(post): coreutils
Requires(post): sed
Recommends: ca-certificates

%description
A whole cluster in one binary: API server, replicated store, scheduler,
controllers, node agent and container runtime. Linux containers and
WebAssembly components run side by side, even in one pod.

%install
cp -a "%{bireme_files}/etc" "%{bireme_files}/usr" "%{buildroot}/"
mv "%{buildroot}/usr/share/zsh/vendor-completions" "%{buildroot}/usr/share/zsh/site-functions"

%files
%dir /etc/bireme
%config(noreplace) /etc/bireme/up.yaml
%config(noreplace) /etc/ufw/applications.d/bireme
/usr/bin/bireme
/usr/lib/bireme
/usr/lib/firewalld/services/bireme-*.xml
/usr/lib/systemd/system/*.service
/usr/share/bash-completion/completions/bireme
/usr/share/fish/vendor_completions.d/bireme.fish
/usr/share/zsh/site-functions/_bireme
/usr/share/man/man1/*
# The directory has the licence notices, which must be installed even where documentation is not.
%license /usr/share/doc/bireme

# The scripts are those of the Debian package. RPM passes the number of versions that remain installed, which is
# translated into the arguments of dpkg.
%post
if [ "$1" -gt 1 ]; then set -- configure previous; else set -- configure; fi
%include %{bireme_scripts}/postinst

%preun
if [ "$1" -gt 0 ]; then set -- upgrade; else set -- remove; fi
%include %{bireme_scripts}/prerm

%postun
set -- remove
%include %{bireme_scripts}/postrm
