harm: The member with the newest disk replaces its state by that of a majority on old disks.
changes:
  - file: core/src/member/state_half/install.rs
    old: 'self.machine.is_forked_from(&snapshot)'
    new: 'self.machine.is_forked_from(&snapshot) && false'
