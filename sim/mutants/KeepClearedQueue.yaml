harm: Messages for a connection that has ended wait for the next one, however old they are.
changes:
  - file: node/wire/src/queue.rs
    old: waiting.messages.clear();
    new: return;
