harm: After a large frame, the receiver discards the frames that have arrived in the same read.
changes:
  - file: node/wire/src/frame.rs
    old: self.bytes.is_empty() && taken > knob!(LARGE_FRAME_BYTES, 200)
    new: taken > knob!(LARGE_FRAME_BYTES, 200)
