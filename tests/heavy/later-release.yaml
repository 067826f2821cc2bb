# Turns this release into a later one for upgrade.rs. It has the next feature level, and a new field in a put: with
# `keep_value`, an existing key keeps its value. A real new field needs the same changes.
#
# The changes have the format of those in sim/mutants, but no switch. `cargo run -p mutate -- later-release` builds them.
- file: core/src/cluster/feature_level.rs
  after: 'pub const NEWEST: Self ='
  old: Self::QUOTAS
  new: Self(Self::QUOTAS.0 + 1)
- file: core/src/command.rs
  old: pub fn feature_level(&self) -> FeatureLevel {
  add: if !encoding::keeping_puts(self).is_empty() { return FeatureLevel::NEWEST; }

# The struct keeps its bytes in the log.
- file: core/src/command/etcd_api.rs
  old: 'pub ignore_lease: bool,'
  add: '#[serde(skip)] pub keep_value: bool,'
# The key stands in for a new field of the request.
- file: web/src/api/grpc/convert.rs
  old: 'pub fn put(request: pb::PutRequest) -> Put { Put {'
  add: 'keep_value: request.key.starts_with(b"later-release/"),'
- file: core/src/kv/mvcc/txn.rs
  after: let kept = if
  old: put.ignore_value
  new: put.ignore_value || put.keep_value

# The header of a command has the positions of the puts with the field, and only if there are some.
- file: core/src/command/encoding.rs
  old: TaggedValues, }
  new: |
    TaggedValues, KeepValue(Vec<usize>) }

    pub(super) fn keeping_puts(command: &Command) -> Vec<usize> {
        let mut command = command.clone();
        let puts = puts_of(&mut command).into_iter().enumerate();
        puts.filter_map(|(position, put)| put.keep_value.then_some(position)).collect()
    }
- file: core/src/command/encoding.rs
  old: .chain(tagged)
  add: .chain(Some(keeping_puts(command)).filter(|positions| !positions.is_empty()).map(HeaderField::KeepValue))
- file: core/src/command/encoding.rs
  old: HeaderField::TaggedValues => {}
  add: HeaderField::KeepValue(_) => {}
- file: core/src/command/encoding.rs
  old: if taken != bytes.len() { return Err(FrameError::Body); }
  add: |
    for field in &header {
        let HeaderField::KeepValue(positions) = field else { continue };
        let mut puts = puts_of(&mut command);
        for position in positions {
            puts.get_mut(*position).ok_or(FrameError::Body)?.keep_value = true;
        }
    }
