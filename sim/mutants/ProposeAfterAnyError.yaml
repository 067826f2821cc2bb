harm: A write with an unknown outcome is proposed again, and may take effect twice.
changes:
  - file: web/src/backend/requests.rs
    old: "!matches!(answer, Err(RequestError::TooManyRequests(_)))"
    new: answer.is_ok()
