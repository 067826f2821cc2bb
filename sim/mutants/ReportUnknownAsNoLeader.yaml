harm: A write with an unknown outcome gets the error "no leader", so its client assumes that it had no effect.
changes:
  - file: web/src/api_error.rs
    old: 'reply(Unavailable, "etcdserver: request timed out, possibly due to previous leader failure")'
    new: 'reply(Unavailable, "etcdserver: no leader")'
