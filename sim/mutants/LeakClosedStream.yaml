harm: The hub is not told that a watch stream is closed, so it keeps the watches for ever.
changes:
  - file: web/src/backend/watch_stream.rs
    old: let _ = hub.send(HubRequest::Close(stream)).await;
    new: ''
