harm: A small txn that writes many values again counts only with the size of its entry.
changes:
  - file: core/src/machine/view.rs
    old: 'cost::kept_bytes(&view.store, command)'
    new: '0'
