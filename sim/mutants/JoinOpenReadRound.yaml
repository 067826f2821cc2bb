harm: A read joins a quorum round that began before the read arrived.
changes:
  - file: core/src/consensus/read_index.rs
    old: self.waiting.extend(reads.unsent.drain(..).map(|(_, read)| read));
    new: >-
      if let Some(open) = &mut self.open { open.reads.extend(reads.unsent.drain(..).map(|(_, read)| read)); }
      self.waiting.extend(reads.unsent.drain(..).map(|(_, read)| read));
