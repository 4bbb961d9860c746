# Creates a draft release from a version tag. See docs/internals/development.md#release-process.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash # enables pipefail

jobs:
  verify:
    name: Verify the tag
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - run: python3 deploy/release_notes.py "$GITHUB_REF_NAME"

  ci:
    needs: verify
    uses: ./.github/workflows/ci.yaml

  # With `ci`, these are the parts of `make release-check`.
  release-parts:
    needs: ci
    uses: ./.github/workflows/suites.yaml
    with:
      suites: '["soak", "total-loss", "install-upgrade", "custom"]'

  build:
    name: Build the release files
    needs: release-parts
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: ./.github/actions/images
      - name: Create a bundle for each Kubernetes version, and the image archives
        run: |
          version=${GITHUB_REF_NAME#v}
          kubernetes_versions=$(.venv/bin/python -c '
          from fairlead_cli.builder.recipe_loading import load_recipes
          from fairlead_cli.system.shipped_files import ROOT
          print(*load_recipes(ROOT).releases)')
          mkdir -p dist
          for kubernetes in $kubernetes_versions; do
            bundle=dist/fairlead-$version-kubernetes-$kubernetes-amd64.tar.gz
            sudo --preserve-env=FAIRLEAD_CACHE .venv/bin/fairlead images bundle create --kubernetes "$kubernetes" --from upstream --out "$bundle"
            sudo chown "$(id -u):$(id -g)" "$bundle"
            .venv/bin/fairlead images bundle verify "$bundle"
          done
          for image in agent controller; do
            .venv/bin/fairlead images bundle load "$bundle" "$image" --to docker-archive:- | gzip -n > "dist/fairlead-$image-$version-amd64.tar.gz"
          done
      - name: Build the wheel, with the bundles' URLs and checksums
        env:
          FAIRLEAD_RELEASE_URL: https://github.com/${{ github.repository }}/releases/download/${{ github.ref_name }}
        run: .venv/bin/python -m hatchling build --target wheel --directory dist
      - name: Write the checksums
        working-directory: dist
        run: |
          sha256sum -- fairlead-* > SHA256SUMS
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: release
          path: dist/
          if-no-files-found: error
          compression-level: 1
          retention-days: 3

  install:
    name: Install from the release files
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      # The files are not public yet, so a local download mirror serves them under their future URLs.
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: release
          path: mirror/github.com/${{ github.repository }}/releases/download/${{ github.ref_name }}
      - name: Free disk space, because the kubelet evicts pods below 15%
        run: sudo rm -rf /usr/local/lib/android /usr/local/.ghcup /usr/share/dotnet /usr/share/swift
      - name: Install the wheel, and a cluster from its bundle
        env:
          FAIRLEAD_DOWNLOAD_MIRROR: http://127.0.0.1:8000
        run: |
          files=mirror/github.com/$GITHUB_REPOSITORY/releases/download/$GITHUB_REF_NAME
          python3 -m http.server --bind 127.0.0.1 --directory mirror 8000 >mirror.log 2>&1 &
          python3 -m venv venv
          venv/bin/pip install "$files"/*.whl
          export PATH=$PWD/venv/bin:$PATH
          fairlead install -y
          grep -F -e '-amd64.tar.gz HTTP/1.1" 200' mirror.log
          kubectl run nginx --image nginx
          kubectl wait pod/nginx --for=condition=Ready --timeout=5m
          for image in agent controller; do
            docker load --input "$files/fairlead-$image-${GITHUB_REF_NAME#v}-amd64.tar.gz"
          done

  publish:
    name: Create the draft release
    needs: install
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          persist-credentials: false
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: release
          path: dist
      - name: Verify the checksums
        working-directory: dist
        run: sha256sum --check SHA256SUMS
      - name: Upload the files
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          python3 deploy/release_notes.py "$GITHUB_REF_NAME" > notes.md
          gh release create "$GITHUB_REF_NAME" dist/* --draft --verify-tag --title "Fairlead ${GITHUB_REF_NAME#v}" --notes-file notes.md
