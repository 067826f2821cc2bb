harm: A message is published again when its request is repeated after a lost answer.
test: recipes::a_message_arrives_once_and_in_order_or_its_gap_is_reported
changes:
  - file: node/client/src/marks.rs
    old: Condition::modified(&key, self.revision)
    new: Condition::missing("no such key")
