#!/bin/bash
# The life of the .deb in a fresh Debian in which systemd does not run.
. "$(dirname "$0")/steps.sh"
fresh_debian systemd
cp "$DIST"/*.deb "$ROOT/headwater.deb"
inside bash /check/life.sh deb
