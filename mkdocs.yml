# Zensical builds the site from this file. Run `make docs`.
site_name: Fairlead
site_description: Install and manage Kubernetes clusters on Linux servers that run Docker
site_dir: build/site

theme:
  font: false  # the site must work without internet access
  features: [content.code.copy, navigation.sections, navigation.tabs, search.highlight, search.suggest]

plugins:
  - search

markdown_extensions:
  - tables
  - toc:
      permalink: true
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences:
        - name: mermaid
          class: mermaid

nav:
  - Home: index.md
  - Start:
      - getting-started/quick-start.md
      - getting-started/requirements.md
      - getting-started/install.md
      - concepts/overview.md
      - getting-started/faq.md
  - Configure:
      - guides/node-pools.md
      - guides/high-availability.md
      - guides/configure-components.md
      - guides/container-runtimes.md
      - guides/networking.md
      - guides/https.md
      - guides/addons.md
      - guides/charts.md
      - guides/manifests.md
      - guides/postgresql.md
      - guides/tenants.md
      - guides/images.md
  - Operate:
      - guides/manage-nodes.md
      - guides/updates.md
      - guides/upgrades.md
      - guides/upgrade-fairlead.md
      - guides/backup-and-restore.md
      - guides/volume-backups.md
      - guides/lost-server.md
      - guides/disaster-recovery.md
      - guides/controller.md
      - guides/monitoring.md
      - guides/notifications.md
      - guides/docker.md
      - guides/applications.md
      - guides/troubleshooting.md
      - guides/uninstall.md
  - Secure:
      - guides/access.md
      - guides/ci.md
      - guides/security.md
      - guides/firewall.md
      - guides/pod-encryption.md
      - guides/certificates.md
  - Reference:
      - reference/cli.md
      - reference/cluster-spec.md
      - reference/configuration.md
      - reference/ports.md
      - reference/preflight-checks.md
      - reference/concern-codes.md
      - reference/metrics.md
      - reference/permissions.md
      - reference/api.md
      - reference/api-reference.md
      - reference/reason-codes.md
      - reference/formats.md
      - reference/benchmarks.md
  - Internals:
      - internals/architecture.md
      - internals/design-decisions.md
      - internals/development.md
