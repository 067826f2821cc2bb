harm: A received state replaces the old one before the log durably continues from it.
changes:
  - file: core/src/member/snapshot/incoming.rs
    old: write <= by && transfer.snapshot.last.index <= durable
    new: 'true'
  - file: core/src/member/state_half/install.rs
    old: self.incoming.on_install(last, write)
    new: self.incoming.on_install(last, write); self.install_when_durable(now, out)
