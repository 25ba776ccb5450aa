# What takes too long for every change, or can fail without one.
name: nightly

on:
  schedule:
    - cron: 17 2 * * *
  workflow_dispatch:

permissions:
  contents: read

jobs:
  rest:
    uses: ./.github/workflows/ci.yml
    with: { command: test --rest, cache: test, artifact: test-logs }
  upgrades:
    uses: ./.github/workflows/ci.yml
    with: { command: 'test --rest -p troop-tests -- upgrades:: latest_release', cache: test, artifact: upgrade-logs }
  conformance:
    uses: ./.github/workflows/ci.yml
    with: { command: conformance, cache: test, artifact: conformance, results: target/conformance }
  advisories:
    uses: ./.github/workflows/ci.yml
    with: { command: advisories target/advisory-db }
  fuzz:
    uses: ./.github/workflows/ci.yml
    with: { command: fuzz --seconds 600, artifact: fuzz, results: /var/cache/troop/fuzz }
