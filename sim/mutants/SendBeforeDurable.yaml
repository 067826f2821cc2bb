harm: A message is sent before the write that it depends on is durable.
changes:
  - file: core/src/consensus/log.rs
    old: out.push(ConsensusEffect::Wal(WalWork::Write { number, ops }));
    new: |-
      out.push(ConsensusEffect::Wal(WalWork::Write { number, ops }));
      out.extend(core::iter::from_fn(|| self.durability.released(number)).map(ConsensusEffect::Send));
