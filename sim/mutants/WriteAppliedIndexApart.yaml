harm: The applied index is written in another batch than the rows that it covers.
changes:
  - file: core/src/machine.rs
    old: mark.write((self.applier.chain, self.applier.changed), &mut batch);
    new: >-
      let mut batch = crate::storage::WriteBatch::default();
      mark.write((self.applier.chain, self.applier.changed), &mut batch); let number =
      self.behind.add(&batch, reached(&self.applier)); out.push(MachineEffect::Persist { number, batch,
      applied: self.applied() });
  - file: core/src/member/state_half.rs
    old: batch.bytes < self.batch_limits.persist_bytes
    new: 'false'
