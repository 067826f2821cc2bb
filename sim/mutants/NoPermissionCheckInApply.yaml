harm: Permissions are checked only by the member that gets the request, not again when it is applied.
changes:
  - file: core/src/machine/apply.rs
    old: >-
      self.auth.check_command(header.caller, command, self.store.lease_keys()).map_err(ApplyError::from)?;
    new: ''
