#!/usr/bin/env bash
# Prints the packaged /etc/coatcheck/coatcheck.toml. systemd creates only the main socket, so the
# Redis socket needs socket_group to match SocketGroup= of coatcheck.socket.
set -euo pipefail
cd "$(dirname "$0")/../.."

config=$(sed -e 's|^#data = ""$|data = "/var/lib/coatcheck"|' \
    -e 's|^#socket_group = ""$|socket_group = "coatcheck-clients"|' docs/coatcheck.example.toml)
grep -q '^data = ' <<<"$config"
grep -q '^socket_group = ' <<<"$config"
printf '%s\n' "$config"
