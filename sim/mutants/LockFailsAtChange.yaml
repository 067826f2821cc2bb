harm: A waiting lock call says that its session has expired as soon as the queue changes.
changes:
  - file: web/src/api/grpc/lock_queue.rs
    old: effect = waiter.step(input)
    new: effect = if matches!(input, WaiterInput::Changed) { WaiterEffect::Done(None) } else { waiter.step(input) }
