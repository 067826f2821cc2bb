//! Runs etcdctl 3.4 with the v2 API against both servers and compares its output.

use super::{Pair, reset};
use std::error::Error;

const COMMANDS: &[&str] = &[
    "set /a/b 1",
    "get /a/b",
    "set --swap-with-value 0 /a/b 2",
    "set --swap-with-value 1 /a/b 2",
    "mk /a/b 3",
    "mkdir /a/c",
    "mk --in-order /a/c 4",
    "update /a/b 5",
    "update /a/none 5",
    "ls -r --sort -p /",
    "rm --with-value 4 /a/b",
    "rm /a/b",
    "rmdir /a",
    "get /a/b",
    "user add root:r",
    "user add ann:a",
    "user list",
    "role add web",
    "role add web",
    "role grant web --path=/web/* --readwrite",
    "role get web",
    "user grant ann --roles web",
    "user get ann",
    "auth enable",
    "role list",
    "--username root:r role list",
    "--username root:r role revoke guest --path=/* --write",
    "set /web/a 1",
    "--username ann:a set /web/a 1",
    "--username ann:a set /x 1",
    "--username ann:a ls -r /web/",
    "--username root:r user revoke ann --roles web",
    "--username ann:a get /web/a",
    "--username root:r user passwd none",
    "--username root:r user remove ann",
    "--username root:r role remove web",
    "auth disable",
    "--username root:r auth disable",
    "role remove guest",
    "user remove root",
    "rm -r /a",
    "rm -r /web",
];

/// Runs all commands on both servers; returns their number.
pub fn compare(pair: &mut Pair) -> Result<usize, Box<dyn Error>> {
    reset(pair)?;
    for command in COMMANDS {
        let [etcd, other] = [pair[0].etcdctl(command)?, pair[1].etcdctl(command)?];
        if etcd != other {
            return Err(format!("etcdctl {command}\n  etcd 3.4: {etcd}\n  other:    {other}").into());
        }
    }
    Ok(COMMANDS.len())
}
