#!/bin/bash
# The public checkers accept the .deb, the rules, and the metrics of a running daemon.
. "$(dirname "$0")/steps.sh"
promtool check rules packaging/monitoring/rules.yaml
promtool test rules packaging/check/rules-test.yaml
# As rules, the queries of the dashboard are parsed too.
jq '{groups: [{name: "dashboard", rules: [.. | .expr? // empty] | to_entries
    | map({record: "panel\(.key)", expr: (.value | gsub("[$]__rate_interval"; "5m"))})}]}' \
    packaging/monitoring/dashboard.json >"$SCRATCH/panels.yaml"
promtool check rules "$SCRATCH/panels.yaml"
dpkg-deb --extract "$DIST"/*.deb "$SCRATCH/files"
quickstart_from "$SCRATCH/files/usr/bin"
curl --silent --fail --noproxy '*' "$HEADWATER_SERVICE/metrics" | promtool check metrics
stop_jobs
lintian --fail-on error,warning "$DIST"/*.deb
