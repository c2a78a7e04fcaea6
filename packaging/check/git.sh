#!/bin/bash
# `cargo install --git` builds the last commit, and that program does the main job after its sources are deleted.
. "$(dirname "$0")/steps.sh"
git clone --quiet --bare . "$SCRATCH/headwater.git"
# Outside the checkout its .cargo/config.toml does not apply, as for a user.
cd "$SCRATCH"
registry=${CARGO_HOME:-$HOME/.cargo}
mkdir cargo
for shared in registry config.toml; do
    [ ! -e "$registry/$shared" ] || ln -s "$registry/$shared" cargo/
done
CARGO_HOME=$SCRATCH/cargo env -u PCRE2_SYS_STATIC cargo install --git "file://$SCRATCH/headwater.git" headwater --locked \
    --debug --config profile.dev.opt-level=0 --root installed --target-dir build
rm -rf headwater.git cargo build
quickstart_from "$SCRATCH/installed/bin"
