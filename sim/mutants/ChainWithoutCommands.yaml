harm: The chain covers no command, so a leader that resumes with old memory can replace entries unnoticed.
changes:
  - file: core/src/history.rs
    old: '[member.0, incarnation.0, *sequence].into_iter().for_each(|word| hash.word(word));'
    new: 'let _ = (member, incarnation, sequence);'
  - file: core/src/history.rs
    old: 'hash.bytes(&command[..command.len().min(FRAME_HEADER)]);'
    new: 'let _ = (command, FRAME_HEADER);'
