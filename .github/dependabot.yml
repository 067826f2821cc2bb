# Proposals for updates. The modules in tests/peers are left out: their versions are those that the tests compare with.
version: 2
updates:
  - package-ecosystem: cargo
    directory: /
    schedule:
      interval: weekly
    # A harmful release is usually withdrawn within days. Fixes of vulnerabilities do not wait.
    cooldown:
      default-days: 7
    groups:
      compatible:
        update-types: [minor, patch]
        # These decide bytes on disk or the runs of seeds, so each needs a review of its own.
        exclude-patterns: [fjall, lsm-tree, lz4_flex, postcard, madsim, rand_chacha]
  - package-ecosystem: github-actions
    directories: [/, /.github/actions/tools]
    schedule:
      interval: monthly
    cooldown:
      default-days: 7
    groups:
      actions:
        patterns: ["*"]
