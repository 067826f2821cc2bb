harm: An unknown outcome is returned as a failure.
changes:
  - file: core/src/member/log_half.rs
    after: >-
      if let Some(Waiter { local_id: Some(local_id), timeline, .. }) = waiter {
      out.push(LogEffect::Reply(local_id,
    old: Err(error)
    new: Err(if matches!(error, RequestError::OutcomeUnknown { .. }) { RequestError::LeaderChanged } else { error })
