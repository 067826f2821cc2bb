//! Generates programs with users: few names and ranges, so that permissions matter, and occasionally
//! forbidden requests.

use super::{
    super::{
        management::Management,
        request::{Caller, Request, Step},
    },
    Draw, UNKNOWN,
};
use bytes::Bytes;
use quorate_web::proto::{
    authpb::{Permission, UserAddOptions},
    etcdserverpb::*,
};

pub const ROOT: &str = "root";
const USERS: [&str; 3] = [ROOT, "ann", "ben"];
const ROLES: [&str; 3] = [ROOT, "reader", "writer"];
/// Most users have the first password most of the time.
pub const PASSWORDS: [&str; 2] = ["secret", "another"];
/// One byte more than bcrypt accepts.
const LONG_PASSWORD_BYTES: usize = 73;
/// Ranges of granted permissions: single keys, adjacent and overlapping ranges, an open range, and all keys.
/// No two start at the same key, because etcd then stores a third one twice (see
/// docs/reference/differences.md).
const GRANTED: [(&[u8], &[u8]); 9] = [
    (b"a", b"b"),
    (b"a\0", b"c"),
    (b"ab", b""),
    (b"b", b"d"),
    (b"c", b""),
    (b"d", b"f"),
    (b"e", b"\0"),
    (b"\0", b"\0"),
    (b"\xff", b"\xff\xff"),
];
/// Invalid ranges, which are rejected when granted and unknown when revoked.
const ODD: [(&[u8], &[u8]); 4] = [(b"", b""), (b"", b"b"), (b"b", b"a"), (b"b", b"b")];

impl Draw {
    /// The usual start of a program with users: creates users and roles, enables authentication, and logs
    /// most users in.
    pub(super) fn create_users(&mut self) -> Vec<Step> {
        if self.random.one_in(10) {
            return Vec::new();
        }
        let mut all = Vec::new();
        for name in USERS {
            all.push(Management::UserAdd(AuthUserAddRequest {
                name: name.into(),
                password: PASSWORDS[0].into(),
                ..Default::default()
            }));
        }
        for name in &ROLES[1..] {
            all.push(Management::RoleAdd(AuthRoleAddRequest { name: (*name).into() }));
            for _ in 0..=self.random.below(3) {
                all.push(self.grant_permission(name));
            }
        }
        all.push(grant(ROOT, ROOT));
        all.push(grant("ann", "reader"));
        all.push(grant("ben", "writer"));
        all.push(Management::Enable(AuthEnableRequest {}));
        let all = all.into_iter().map(Request::Manage).chain(USERS.map(|name| log_in(name, PASSWORDS[0])));
        // Occasionally a step is missing.
        let mut steps = all
            .map(|request| Step { request, json: self.random.one_in(6), caller: Caller::Anonymous })
            .collect::<Vec<_>>();
        // Most random watches are denied or get no event.
        let all_keys = WatchCreateRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
        steps.push(Step { request: Request::Watch(0, all_keys), json: false, caller: Caller::User(ROOT) });
        steps.into_iter().filter(|_| !self.random.one_in(60)).collect()
    }

    /// A random request of a random user.
    pub(super) fn user_step(&mut self) -> Step {
        let manages = self.random.one_in(3);
        let mut request = if manages { self.management() } else { self.request() };
        if let Request::Txn(txn) = &mut request {
            ensure_key(txn, self.key());
        }
        let managers = if manages { 60 } else { 15 };
        let caller = match self.random.below(100) {
            share if share < managers => Caller::User(ROOT),
            95.. => self.random.of(&[Caller::Anonymous, Caller::InvalidToken]),
            share => Caller::User(if share % 2 == 0 { "ann" } else { "ben" }),
        };
        Step { request, json: self.random.one_in(6), caller }
    }

    fn user(&mut self) -> String {
        if self.random.one_in(30) { self.random.of(&["", "eve"]) } else { self.random.of(&USERS) }.into()
    }

    fn role(&mut self) -> String {
        if self.random.one_in(30) { self.random.of(&["", "nobody"]) } else { self.random.of(&ROLES) }.into()
    }

    fn password(&mut self) -> String {
        match self.random.below(40) {
            0 => String::new(),
            1 => "p".repeat(LONG_PASSWORD_BYTES),
            2..6 => PASSWORDS[1].into(),
            _ => PASSWORDS[0].into(),
        }
    }

    fn granted(&mut self) -> (Bytes, Bytes) {
        let (key, end) = if self.random.one_in(12) { self.random.of(&ODD) } else { self.random.of(&GRANTED) };
        (Bytes::from_static(key), Bytes::from_static(end))
    }

    fn grant_permission(&mut self, role: &str) -> Management {
        let (key, range_end) = self.granted();
        let perm = Permission { perm_type: self.name(3, UNKNOWN), key, range_end };
        let perm = (!self.random.one_in(60)).then_some(perm);
        Management::RoleGrantPermission(AuthRoleGrantPermissionRequest { name: role.into(), perm })
    }

    fn management(&mut self) -> Request {
        let (user, role) = (self.user(), self.role());
        Request::Manage(match self.random.below(50) {
            0..12 => return log_in(&user, &self.password()),
            12 | 13 => return Request::AuthStatus,
            14..17 => Management::UserAdd(AuthUserAddRequest {
                name: user,
                password: self.password(),
                options: self.random.one_in(4).then(|| UserAddOptions { no_password: self.random.one_in(4) }),
                ..AuthUserAddRequest::default()
            }),
            // Reading a user without a name is avoided (see docs/reference/differences.md).
            17 | 18 => Management::UserGet(AuthUserGetRequest {
                name: if user.is_empty() { ROOT.into() } else { user },
            }),
            19 => Management::UserList(AuthUserListRequest {}),
            20 | 21 => Management::UserDelete(AuthUserDeleteRequest { name: user }),
            22 | 23 => Management::UserChangePassword(AuthUserChangePasswordRequest {
                name: user,
                password: self.password(),
                ..AuthUserChangePasswordRequest::default()
            }),
            24..29 => grant(&user, &role),
            29..31 => Management::UserRevokeRole(AuthUserRevokeRoleRequest { name: user, role }),
            31 | 32 => Management::RoleAdd(AuthRoleAddRequest { name: role }),
            33 | 34 => Management::RoleGet(AuthRoleGetRequest { role }),
            35 => Management::RoleList(AuthRoleListRequest {}),
            36 => Management::RoleDelete(AuthRoleDeleteRequest { role }),
            37..43 => self.grant_permission(&role),
            43..47 => {
                let (key, range_end) = self.granted();
                Management::RoleRevokePermission(AuthRoleRevokePermissionRequest { role, key, range_end })
            }
            47 => Management::Disable(AuthDisableRequest {}),
            _ => Management::Enable(AuthEnableRequest {}),
        })
    }
}

fn grant(user: &str, role: &str) -> Management {
    Management::UserGrantRole(AuthUserGrantRoleRequest { user: user.into(), role: role.into() })
}

fn log_in(name: &str, password: &str) -> Request {
    Request::LogIn(AuthenticateRequest { name: name.into(), password: password.into() })
}

/// Adds a compare to transactions without keys. Quorate rejects them for every user and etcd accepts them
/// (see docs/reference/differences.md).
fn ensure_key(txn: &mut TxnRequest, key: Bytes) {
    if txn.compare.is_empty() {
        txn.compare.push(Compare { key, ..Compare::default() });
    }
}
