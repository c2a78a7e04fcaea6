#!/bin/bash
# The life of the .deb under a real systemd, in an emulated x86-64 machine.
. "$(dirname "$0")/steps.sh"
fresh_debian systemd-sysv,udev,iproute2,linux-image-cloud-amd64
cp "$DIST"/*.deb "$ROOT/headwater.deb"
# The members of a replica set are known by their addresses, so the guest forwards the same ports to this machine.
ports=$(echo "$SOURCE $TARGET" | grep -oP ':\K[0-9]+' | xargs)
cat >"$ROOT/check/guest.sh" <<END
ip address add 10.0.2.15/24 dev eth0 && ip link set eth0 up
for port in $ports; do
    systemd-socket-activate -l 127.0.0.1:\$port /lib/systemd/systemd-socket-proxyd 10.0.2.2:\$port &
done
PORT=$PORT SOURCE='$SOURCE' TARGET='$TARGET' bash /check/life.sh deb && echo ALL PASSED || journalctl -n 60 --no-pager
sleep 2 # The console is still being written.
systemctl poweroff --force --force
END
cat >"$ROOT/etc/systemd/system/check.service" <<END
[Service]
ExecStart=/bin/bash -c "bash /check/guest.sh 2>&1 | cat >/dev/ttyS0"
END
mke2fs -q -t ext4 -d "$ROOT" "$SCRATCH/disk" 4G
timeout 1800 qemu-system-x86_64 -m 2G -nographic -no-reboot -nic user,model=virtio-net-pci,ipv6=off \
    -drive "file=$SCRATCH/disk,format=raw,if=virtio,cache=unsafe" -kernel "$ROOT"/boot/vmlinuz-* -initrd "$ROOT"/boot/initrd.img-* \
    -append "root=/dev/vda rw console=ttyS0 quiet panic=-1 net.ifnames=0 systemd.unit=check.service" </dev/null | tee "$SCRATCH/console"
grep -q 'ALL PASSED' "$SCRATCH/console"
