"""Runs a three-node cluster under light load and periodic faults, to find problems that take time to appear.

The cluster uses authentication, client TLS and peer TLS. The test fails if:

- An acknowledged write is lost (ledger.py).
- A live config in the Rust, Python or Node SDK doesn't converge (changes.py).
- A backup or the audit log fails verification (maintenance.py).
- Memory, file descriptors or disk usage don't level off (leveling.py).
- An alert fires without a cause (alerts.py).
- A process exits, or a request fails despite retries. No fault removes the quorum (faults.py).
"""
