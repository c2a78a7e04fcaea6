# `cargo xtask package` defines `release_version`, and `tree`, the folder with the files.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none

Name: headwater
Version: %{release_version}
Release: 1
Summary: Continuous backup for MongoDB
License: Apache-2.0
Requires: ca-certificates
Requires(pre): /usr/sbin/useradd
Provides: user(headwater) group(headwater) user(headwater-agent) group(headwater-agent)

%description
Headwater keeps deduplicated snapshots of replica sets and sharded clusters
with the oplog between them, and restores the data as they were at any oplog
entry. This package has the backup server, the agent and the command line.

%install
cp -a "%{tree}/." "%{buildroot}"
mkdir -p "%{buildroot}/var/lib/headwater" "%{buildroot}/var/lib/headwater-agent"

%pre
for user in headwater headwater-agent; do
    getent passwd $user >/dev/null ||
        useradd --system --user-group --home-dir /var/lib/$user --shell /sbin/nologin $user
done

%post
[ ! -d /run/systemd/system ] || systemctl daemon-reload || :

%preun
if [ $1 = 0 ] && [ -d /run/systemd/system ]; then
    systemctl stop 'headwater-drill@*' || :
    systemctl disable headwater-drill@.timer || :
    systemctl disable --now headwater-agent.service headwater.service headwater-quickstart.service || :
fi

%postun
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || :
    [ $1 = 0 ] || systemctl try-restart headwater.service headwater-agent.service headwater-quickstart.service || :
fi

%files
/usr/bin/headwater
/usr/lib/systemd/system/*
/usr/lib/sysusers.d/*
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/zsh/site-functions/*
/usr/share/headwater
%doc /usr/share/doc/headwater
%doc /usr/share/man/man1/*
%dir /etc/headwater
%config(noreplace) %attr(640, root, headwater) /etc/headwater/daemon.yaml
%config(noreplace) /etc/headwater/agent.env
%config(noreplace) /etc/headwater/drill.env
%dir %attr(700, headwater, headwater) /var/lib/headwater
%dir %attr(700, headwater-agent, headwater-agent) /var/lib/headwater-agent
