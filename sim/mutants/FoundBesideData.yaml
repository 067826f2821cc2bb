harm: Empty members found a cluster although a running member has their data.
changes:
  - file: core/src/cluster/start/plan.rs
    old: founder.check(answers, self.flags.restores)
    new: founder.check(&[], self.flags.restores)
