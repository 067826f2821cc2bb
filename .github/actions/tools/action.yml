name: tools
description: Installs Go and caches downloads. `.ci/run` installs the Debian packages that its stages need.

runs:
  using: composite
  steps:
    - name: Let git read the checkout, which belongs to the user of the host
      run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
    - uses: actions/setup-go@v6
      with:
        go-version-file: tests/peers/go.mod
        cache-dependency-path: tests/peers/**/go.sum
    # `target` is not cached: the gate must pass on a fresh clone.
    - uses: actions/cache@v4
      with:
        path: /usr/local/cargo/registry/cache
        key: crates-${{ hashFiles('Cargo.lock') }}
        restore-keys: crates-
