#!/usr/bin/env bash
# Prints the Nth indented or `sh` code block under a heading of a page in ./docs.
#
#   tests/dist/print-code-block.sh PAGE HEADING N
set -euo pipefail

awk -v heading="$2" -v wanted="$3" '
    /^```/ { fenced = !fenced; shell = fenced && $0 == "```sh"; count += section && shell; next }
    fenced { if (section && shell && count == wanted) print; next }
    /^#/ { section = $0 == heading }
    /^    / && (indented || previous == "") {
        count += section && !indented
        indented = 1
        if (section && count == wanted) print substr($0, 5)
    }
    !/^    / { indented = 0 }
    { previous = $0 }' "docs/$1"
