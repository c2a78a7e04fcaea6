#!/bin/bash
# The checksums are right, and the program in the archive does the main job.
. "$(dirname "$0")/steps.sh"
(cd "$DIST" && sha256sum --check SHA256SUMS)
tar -xzf "$DIST"/*.tar.gz -C "$SCRATCH" --strip-components=1
quickstart_from "$SCRATCH/bin"
