version: 2
updates:
  - package-ecosystem: cargo
    directory: /
    schedule: { interval: weekly }
    groups:
      # These crates are pinned to the same version.
      openraft: { patterns: ["openraft*"] }
      compatible: { update-types: [minor, patch] }
  - package-ecosystem: pip
    directories: [/cluster/package, /cluster/test, /monitoring, /src/client-python, /tests/*]
    schedule: { interval: monthly }
    groups:
      python: { patterns: ["*"] }
  - package-ecosystem: github-actions
    directory: /
    schedule: { interval: monthly }
    groups:
      actions: { patterns: ["*"] }
  - package-ecosystem: docker-compose
    directory: /
    schedule: { interval: monthly }
    ignore:
      - dependency-name: llm-config-manager # built from this repository
  - package-ecosystem: docker
    directory: /cluster
    schedule: { interval: monthly }
    ignore:
      - dependency-name: llm-config-manager
