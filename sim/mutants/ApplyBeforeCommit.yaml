harm: A follower applies entries as soon as it has appended them.
changes:
  - file: core/src/consensus/follower.rs
    old: self.commit_through(commit.min(matched));
    new: self.commit_through(commit.min(matched)); self.commit_through(matched);
