//! The flags for the APIs of clients and their limits.

use super::notation::{ValueError, duration, size};
use crate::{
    Config,
    memory::BUDGET_LEAST_BYTES,
    security::{host, is_local},
};
use clap::Args;
use quorate_core::command::COMMAND_BYTES;
use quorate_options::url::Url;
use quorate_options::{Cors, Hosts, V2Access};
use std::{collections::BTreeSet, time::Duration};

/// Upper bound of `--max-request-bytes`. All members must be able to receive a request that one member
/// accepts, even if their own flag is lower. This is half of the maximum command size, because the command of
/// a request with many small operations is longer than the request.
pub const MAX_REQUEST_BYTES_CEILING: usize = COMMAND_BYTES / 2;

/// The minimum interval if `--grpc-keepalive-min-time` is 0, as in gRPC for Go.
const PING_INTERVAL: Duration = Duration::from_mins(5);

#[derive(Args)]
pub(super) struct ApiFlags {
    /// Serve the JSON API under /v3/
    #[arg(long, default_value = "true")]
    pub enable_grpc_gateway: bool,
    /// Serve the web console to browsers at /. It needs --enable-grpc-gateway
    #[arg(long, default_value = "true")]
    pub console: bool,
    /// Serve the v2 API under /v2/. While v3 authentication is enabled, only v3 users with the role root
    /// are served, unless this is set to true explicitly
    #[arg(long, default_value = "true")]
    pub enable_v2: bool,
    /// Origins of other web pages that may call the API, comma separated; * allows all
    #[arg(long, default_value = "", value_parser = cors)]
    pub cors: Cors,
    /// Host names accepted in the Host header of HTTP requests, comma separated
    #[arg(long, default_value = "*")]
    pub host_whitelist: String,
    /// Interval between keepalive pings to idle gRPC clients; 0 disables them
    #[arg(long, default_value = "2h", value_parser = duration)]
    pub grpc_keepalive_interval: Duration,
    /// Time after which the connection of a gRPC client that does not answer a keepalive ping is closed
    #[arg(long, default_value = "20s", value_parser = duration)]
    pub grpc_keepalive_timeout: Duration,
    /// Minimum interval between keepalive pings of a gRPC client. Clients that ping more often are
    /// disconnected; 0 is 5m
    #[arg(long, default_value = "5s", value_parser = duration)]
    pub grpc_keepalive_min_time: Duration,
    /// Interval between progress notifications of idle watches
    #[arg(long, default_value = "10m", value_parser = duration)]
    pub watch_progress_notify_interval: Duration,
}

#[derive(Args)]
pub(super) struct LimitFlags {
    /// Maximum size of a request in bytes
    #[arg(long, default_value = "1572864", value_parser = request_bytes)]
    pub max_request_bytes: usize,
    /// Maximum number of operations in a transaction
    #[arg(long, default_value = "128")]
    pub max_txn_ops: usize,
    /// Number of threads that serve clients; 0 is one for each processor, but at most 8
    #[arg(long, default_value = "0", value_parser = workers)]
    pub workers: usize,
    /// Maximum number of concurrent gRPC streams per client connection
    #[arg(long, default_value = "4294967295")]
    pub max_concurrent_streams: u32,
    /// Memory for buffers and caches in bytes; the key index then gets as much again. 0 is half of the
    /// available memory, at most 2 GiB, and leaves the rest to the index
    #[arg(long, default_value = "0", value_parser = memory_budget)]
    pub memory_budget_bytes: u64,
}

/// Keepalive pings of gRPC connections.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Keepalive {
    /// Interval between pings to idle clients; `None` disables them.
    pub interval: Option<Duration>,
    /// The connection is closed if the client does not acknowledge a ping within this time.
    pub timeout: Duration,
    /// Minimum interval between pings of a client.
    pub ping_interval: Duration,
}

impl ApiFlags {
    pub fn keepalive(&self) -> Keepalive {
        let unless_zero = |time: Duration| (!time.is_zero()).then_some(time);
        Keepalive {
            interval: unless_zero(self.grpc_keepalive_interval),
            timeout: self.grpc_keepalive_timeout,
            ping_interval: unless_zero(self.grpc_keepalive_min_time).unwrap_or(PING_INTERVAL),
        }
    }

    pub fn hosts(&self, advertised: &[Url]) -> Hosts {
        let hosts: BTreeSet<String> = self.host_whitelist.split(',').map(str::to_owned).collect();
        if !hosts.contains("*") {
            return Hosts::Only(hosts);
        }
        Hosts::Own(advertised.iter().filter_map(host).collect())
    }
}

/// etcd serves v2 under every host name, so its clients may use one that this member does not know.
pub(super) fn host_warning(config: &Config) -> Option<String> {
    let is_exposed = |url: &Url| !url.is_secure() && !is_local(url);
    let is_restricted = matches!(config.hosts, Hosts::Own(_)) && config.cors != Cors::Any;
    let mut urls = config.listen_client_urls.iter().chain(&config.listen_client_http_urls);
    (config.v2 == V2Access::Open && is_restricted && urls.any(is_exposed)).then(|| {
        "without TLS, v2 clients must call this member by an IP address or by a name in --advertise-client-urls; \
         for other names, list all in --host-whitelist"
            .into()
    })
}

fn cors(text: &str) -> Result<Cors, ValueError> {
    let origin = |part: &str| Url::parse(part).map(|_| part.trim().to_owned()).map_err(ValueError::Invalid);
    Ok(match text {
        "" => Cors::SameOrigin,
        "*" => Cors::Any,
        _ => Cors::Only(text.split(',').map(origin).collect::<Result<_, _>>()?),
    })
}

/// All writes pass one thread of the state half, so further workers would mostly cost memory and open files.
fn workers(text: &str) -> Result<usize, &'static str> {
    const DEFAULT_MAX: usize = 8;
    match text.parse::<u8>().map_err(|_| "must be a number from 0 to 255")? {
        0 => {
            Ok(std::thread::available_parallelism().map_or(1, |processors| DEFAULT_MAX.min(processors.get())))
        }
        workers => Ok(workers.into()),
    }
}

fn request_bytes(text: &str) -> Result<usize, ValueError> {
    match size(text)? {
        bytes @ ..=MAX_REQUEST_BYTES_CEILING => Ok(bytes),
        _ => Err(ValueError::Verbatim(format!(
            "--max-request-bytes={text} is too large: the maximum is {MAX_REQUEST_BYTES_CEILING}"
        ))),
    }
}

fn memory_budget(text: &str) -> Result<u64, ValueError> {
    match size(text)? {
        bytes @ (0 | BUDGET_LEAST_BYTES..) => Ok(bytes),
        _ => Err(ValueError::Invalid(format!("must be 0 or at least {BUDGET_LEAST_BYTES}"))),
    }
}
