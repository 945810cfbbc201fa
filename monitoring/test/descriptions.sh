#!/usr/bin/env bash
# Checks that alert descriptions fit in a notification. Causes, further steps and escalation belong
# in the runbook, so every alert must link to it, and every section must say when to escalate.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

awk -v limit=55 '
    function fail(message) { print FILENAME ":" FNR ": " message; failed = 1 }
    $1 == "description:" {
        gsub(/[{][{][^}]*[}][}]/, "X")
        if ($0 !~ /: ".*"$/) fail("write the description as one quoted line")
        if (NF - 1 > limit) fail("the description has more than " limit " words; move details to the runbook")
        getline
        if ($1 != "runbook_url:") fail("expected runbook_url after the description")
    }
    END { exit failed }
' monitoring/prometheus/rules/*.yml >&2

# Alerts with consecutive headings share a section.
awk '
    function check() { if (alert) { print FILENAME ": " alert " is missing an **Escalation** paragraph"; failed = 1 } }
    /^## [A-Za-z]+$/ { if (previous !~ /^## /) check(); alert = $2 }
    /^\*\*Escalation/ { alert = "" }
    { previous = $0 }
    END { check(); exit failed }
' docs/operations/runbooks/alerts.md >&2
