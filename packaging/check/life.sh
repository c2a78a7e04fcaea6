#!/bin/bash
# Installs, uses, upgrades and removes /headwater.deb or /headwater.rpm. It runs only within a root made for it.
[ "$0" = /check/life.sh ] || exit 2
. /check/steps.sh
export DEBIAN_FRONTEND=noninteractive HEADWATER_KEY_FILE=/var/lib/headwater/admin.key
format=$1

install_package() {
    if [ "$format" = deb ]; then dpkg -i /headwater.deb; else rpm -U --nodeps --replacepkgs /headwater.rpm; fi
}
has_systemd() { [ -d /run/systemd/system ]; }
of_unit() { sed -n "s/^$2=-\?//p" "/lib/systemd/system/$1.service"; }

# Starts a service by its unit, or else with the user, variables and command line of the unit.
start() {
    if has_systemd; then systemctl enable --now "$1"; return; fi
    local user variables command
    user=$(of_unit "$1" User)
    mapfile -t variables < <(grep -s '^[A-Z]' "$(of_unit "$1" EnvironmentFile)" || true)
    read -ra command < <(of_unit "$1" ExecStart)
    env -i "${variables[@]}" setpriv --reuid "$user" --regid "$user" --init-groups --no-new-privs "${command[@]}" &
}

echo "── install"
install_package
[ "$(stat -c '%a %U' /var/lib/headwater /var/lib/headwater-agent | xargs)" = "700 headwater 700 headwater-agent" ]
[ "$(stat -c '%a %G' /etc/headwater/daemon.yaml)" = "640 headwater" ]
[ -s /usr/share/man/man1/headwater-key-export.1.gz ]
for unit in /lib/systemd/system/headwater*.service; do
    systemd-analyze verify --man=no --recursive-errors=no "$unit"
    # An exposure of at most 2.0 of 10; a service with network access cannot get much below that.
    systemd-analyze security --offline=true --threshold=20 "$unit" | tail -1
done
sed -i "s/:7480/:$PORT/" /etc/headwater/daemon.yaml /etc/headwater/agent.env
runuser -u headwater -- headwater doctor --config /etc/headwater/daemon.yaml

echo "── back up"
start headwater
eventually headwater status
install -m 640 -g headwater-agent /var/lib/headwater/agent.key /etc/headwater/
start headwater-agent
headwater deployment add default --uri "$SOURCE"
eventually can_restore
headwater doctor
headwater key export --config /etc/headwater/daemon.yaml --to-dir /kit

echo "── upgrade"
if has_systemd; then
    runs_again() { systemctl is-active headwater && [ "$(systemctl show -P MainPID headwater)" != "$before" ]; }
    before=$(systemctl show -P MainPID headwater)
    mkdir /run/systemd/system/headwater.service.d
    printf '[Service]\nWatchdogSec=20\n' >/run/systemd/system/headwater.service.d/sooner.conf
    install_package
    runs_again
    echo "── the watchdog leaves a healthy daemon alone, and replaces a frozen one"
    before=$(systemctl show -P MainPID headwater)
    sleep 25
    [ "$(systemctl show -P MainPID headwater)" = "$before" ]
    kill -STOP "$before"
    eventually runs_again
    systemctl status --no-pager --lines=0 headwater headwater-agent
else
    install_package
fi
grep -q ":$PORT" /etc/headwater/daemon.yaml
eventually can_restore

echo "── remove, install again, and restore without an agent"
stop_jobs
if [ "$format" = deb ]; then dpkg --purge headwater; else rpm -e headwater; fi
[ ! -e /usr/bin/headwater ]
install_package
sed -i "s/:7480/:$PORT/" /etc/headwater/daemon.yaml
start headwater
restore
stop_jobs
[ "$format" = deb ] || exit 0

echo "── a purge asks"
purge() { echo "$1" | DEBIAN_FRONTEND=teletype script -qec "dpkg --purge headwater" /dev/null | grep 'Delete the backups'; }
has_systemd || mount -t devpts -o newinstance devpts /dev/pts
purge no
[ -d /var/lib/headwater/store ]
install_package
mount --bind /var/lib/headwater/store /var/lib/headwater/store
purge yes
umount /var/lib/headwater/store
[ -d /var/lib/headwater/store/rs ]
install_package
purge yes
[ ! -e /var/lib/headwater ]
[ -e /etc/headwater/agent.key ]
