# As it happened: A log full of uncommitted entries made the follower drop every append, including those that would
# have committed or replaced these entries.
harm: >-
  A follower with too many unapplied bytes ignores appends, even if no committed entry is left to apply.
changes:
  - file: core/src/consensus/follower.rs
    after: let Append { mut previous, mut entries, commit, round } =
    old: append
    new: if self.log.unapplied_bytes() > self.settings.limits.unapplied_bytes { return; } append
