# shellcheck shell=bash
# What the checks of `cargo xtask check-package` have in common. They get the folder of the packages in DIST, an empty
# folder in SCRATCH, a free port in PORT, and two replica sets: they back up SOURCE and restore it to TARGET. The caller
# compares the two.
set -Eeuo pipefail
trap 'echo "FAILED at ${BASH_SOURCE[0]}:$LINENO: $BASH_COMMAND" >&2' ERR
trap stop_jobs EXIT
export HEADWATER_SERVICE=http://127.0.0.1:$PORT

stop_jobs() {
    for job in $(jobs -pr); do kill "$job"; done
    wait
}

# Repeats a command for two minutes, as long as tests wait.
eventually() {
    local end=$((SECONDS + 120))
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $end ] || { "$@"; return; }
        sleep 1
    done
}

can_restore() { headwater restore default --at latest --to-uri "$TARGET" --dry-run; }

restore() {
    eventually can_restore
    headwater restore default --at latest --to-uri "$TARGET" --yes
}

# The main job with the program in this folder, started outside the checkout.
quickstart_from() {
    cd "$SCRATCH"
    export PATH=$1:$PATH XDG_STATE_HOME=$SCRATCH HEADWATER_KEY_FILE=$SCRATCH/node/admin.key
    headwater quickstart --uri "$SOURCE" --dir node --listen "127.0.0.1:$PORT" &
    restore
}

# Creates a fresh Debian of this machine's release in ROOT, with these packages. The first one is kept as a cache.
fresh_debian() {
    local release base
    release=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
    base=${HEADWATER_CACHE:-$HOME/.cache/headwater}/$release-$1
    if [ ! -d "$base" ]; then
        rm -rf --one-file-system "$base.new"
        unshare --mount debootstrap --variant=minbase --include="adduser,ca-certificates,$1" "$release" "$base.new" >/dev/null
        mv "$base.new" "$base"
    fi
    ROOT=$SCRATCH/debian
    cp -a "$base" "$ROOT"
    cp -r "$(dirname "${BASH_SOURCE[0]}")" "$ROOT/check"
}

# Runs a command in ROOT. Its processes and mounts end with it.
inside() { unshare --pid --fork --kill-child --root="$ROOT" --mount-proc env -u TMPDIR LC_ALL=C "$@"; }
