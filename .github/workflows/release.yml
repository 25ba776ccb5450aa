# For a tag such as v0.2.0: builds without caches, signs every file, and drafts a release.
name: release

on:
  push:
    tags: ['v[0-9]*']

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/ci.yml
    with: { command: test --all, artifact: test-logs }
  before-release:
    uses: ./.github/workflows/ci.yml
    with: { command: test --before-release, artifact: before-release-logs }
  dependencies:
    strategy:
      matrix:
        command: [deny, advisories target/advisory-db]
    uses: ./.github/workflows/ci.yml
    with:
      command: ${{ matrix.command }}
  build:
    uses: ./.github/workflows/ci.yml
    with: { command: release, artifact: package, results: target/package }
  # The only job that may sign and write. It runs no code of troop or of its dependencies.
  draft:
    needs: [test, before-release, dependencies, build]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      attestations: write
      contents: write
      id-token: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: package
      - name: Check that the files are whole and have the version of the tag
        run: sha256sum --check SHA256SUMS && grep -F "troop-${GITHUB_REF_NAME#v}-linux-" SHA256SUMS
      - uses: actions/attest-build-provenance@v3
        with:
          subject-checksums: SHA256SUMS
      - name: Draft the release
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
        run: |
          awk '{ print $2 }' SHA256SUMS |
            xargs gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes 'See CHANGELOG.md.' SHA256SUMS
