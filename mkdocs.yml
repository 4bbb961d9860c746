site_name: Fairlead
site_description: Install and manage Kubernetes clusters on Linux servers that run Docker
site_dir: build/site

theme:
  name: material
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

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

nav:
  - Home: index.md
  - Getting started:
      - getting-started/quick-start.md
      - getting-started/requirements.md
      - getting-started/install.md
      - getting-started/deploy-an-app.md
      - getting-started/migrate.md
      - getting-started/faq.md
  - Guides:
      - guides/manage-nodes.md
      - guides/node-pools.md
      - guides/container-runtimes.md
      - guides/provisioning.md
      - guides/cluster-access.md
      - guides/high-availability.md
      - guides/configure-components.md
      - guides/component-files.md
      - guides/dns.md
      - guides/addons.md
      - guides/storage.md
      - guides/load-balancer-and-ingress.md
      - guides/network-policies.md
      - guides/manifests.md
      - guides/tenants.md
      - guides/hardening.md
      - guides/air-gapped-install.md
      - guides/registries.md
      - guides/http-proxy.md
      - guides/docker.md
      - guides/upgrades.md
      - guides/rehearse.md
      - guides/agent-upgrades.md
      - guides/secrets-encryption.md
      - guides/rotate-certificates.md
      - guides/rotate-fleet-ca.md
      - guides/rollback.md
      - guides/maintenance.md
      - guides/controller-address.md
      - guides/backup-and-restore.md
      - guides/disaster-recovery.md
      - guides/controller-high-availability.md
      - guides/migrate-database.md
      - guides/shared-storage.md
      - guides/restore-etcd-manually.md
      - guides/users-and-rbac.md
      - guides/single-sign-on.md
      - guides/audit.md
      - guides/monitoring.md
      - guides/dashboard.md
      - guides/troubleshooting.md
      - guides/uninstall.md
  - Reference:
      - reference/cli.md
      - reference/cluster-spec.md
      - reference/spec-files.md
      - reference/kubernetes-versions.md
      - reference/configuration.md
      - reference/postgresql.md
      - reference/ports.md
      - reference/cis-benchmark.md
      - reference/preflight-checks.md
      - reference/upgrade-checks.md
      - reference/permissions.md
      - reference/node-policy.md
      - reference/bundle-format.md
      - reference/backup-format.md
      - reference/api.md
      - reference/api-reference.md
      - reference/python.md
      - reference/benchmarks.md
  - Concepts:
      - concepts/overview.md
      - concepts/security.md
      - concepts/certificates.md
      - concepts/reliability.md
      - concepts/image-distribution.md
  - Internals:
      - internals/architecture.md
      - internals/design-decisions.md
      - internals/performance.md
      - internals/assignments.md
      - internals/testing.md
      - internals/lab.md
      - internals/releasing.md
