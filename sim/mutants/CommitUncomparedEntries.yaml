harm: A follower commits entries beyond those of the append.
changes:
  - file: core/src/consensus/follower.rs
    old: self.commit_through(commit.min(matched));
    new: self.commit_through(commit.min(self.log.last().index));
