harm: Every user may read the roles of other users.
changes:
  - file: web/src/api/grpc/auth.rs
    old: 'view.auth().check_view_user(call.context.caller, &request.name)?;'
    new: 'view.auth().check_user(call.context.caller)?;'
