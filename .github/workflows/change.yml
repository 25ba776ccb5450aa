# The quick tier, for every change.
name: change

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: change-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  lint:
    uses: ./.github/workflows/ci.yml
    with: { command: lint, cache: lint }
  deny:
    uses: ./.github/workflows/ci.yml
    with: { command: deny }
  test:
    uses: ./.github/workflows/ci.yml
    with: { command: test, cache: test, artifact: test-logs }
