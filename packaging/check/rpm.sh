#!/bin/bash
# The life of the .rpm, in a fresh Debian with rpm. Its dependencies are not resolved there.
. "$(dirname "$0")/steps.sh"
fresh_debian systemd,rpm
cp "$DIST"/*.rpm "$ROOT/headwater.rpm"
inside bash /check/life.sh rpm
