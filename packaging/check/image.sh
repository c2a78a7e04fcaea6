#!/bin/bash
# The image has no shell, and does the main job with its entry point, its user and a read-only root file system.
[ "${1:-}" = unshared ] || exec unshare --mount bash "$0" unshared
. "$(dirname "$0")/steps.sh"
cd "$SCRATCH"
mkdir layout
tar -xf "$DIST"/*.oci.tar -C layout
umoci unpack --image "layout:$(umoci list --layout layout)" bundle
root=$SCRATCH/bundle/rootfs
setting() { jq -r ".process | $1" bundle/config.json; }
user=$(setting '"\(.user.uid):\(.user.gid)"')
mapfile -t arguments < <(setting '.args[]')
mapfile -t variables < <(setting '.env[]')
[ "${user%:*}" != 0 ]
[ "$(cd "$root" && find . -path '*bin/*' ! -type d)" = ./usr/bin/headwater ]

mount --bind "$root" "$root"
mount --bind "$root/var/lib/headwater" "$root/var/lib/headwater"
mount -t proc proc "$root/proc"
mount -o remount,bind,ro "$root"
container=(env -i "${variables[@]}" "HEADWATER_NET_LISTEN=127.0.0.1:$PORT" "HEADWATER_SERVICE=$HEADWATER_SERVICE"
    "$(command -v chroot)" --userspec="$user" "$root")
headwater() { "${container[@]}" "${arguments[0]}" "$@"; }

"${container[@]}" "${arguments[@]}" &
eventually headwater status
"${container[@]}" "${arguments[0]}" agent --key-file /var/lib/headwater/agent.key &
headwater deployment add default --uri "$SOURCE"
restore
headwater doctor

# Without a daemon, a restore needs temporary files of its own. The store's catalog lags the daemon by a moment.
from_store=(restore default --store file:/var/lib/headwater/store --at latest --to-dir /var/lib/headwater/dump)
eventually headwater "${from_store[@]}" --dry-run
headwater "${from_store[@]}" --yes
[ -n "$(find "$root/var/lib/headwater/dump" -name '*.bson' -size +0)" ]
