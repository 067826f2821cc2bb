//! Memory and turns that clients share. One rule divides them all: a connection gets more while it holds less
//! than is free, and a client while it holds less than three times that. Everybody else waits in line.
//!
//! This is the dynamic threshold of Choudhury and Hahne ("Dynamic queue length thresholds for shared-memory
//! packet switches", 1998). The last reservation may overdraw a pool, so that a large one never starves.

use super::{Limits, client::Client, connection::Connection, spawned};
use crate::runtime::{sleep_until, timeout, timer_now};
use quorate_core::command::{RequestError, limit::Limit};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::sync::{Mutex, Notify};

/// A client gets more while it holds less than this multiple of what is free.
const CLIENT_FACTOR: usize = 3;
/// All strangers together get 1/N of the memory for calls and requests, where N is this number.
pub(crate) const STRANGERS_PART: usize = 8;
/// A line is stuck once its first place has waited this long, until it is empty. Then a client that makes no
/// progress for as long loses what it holds.
pub(crate) const STUCK_AFTER: Duration = Duration::from_secs(2);

/// A request reserves in this order, so two requests never wait for each other.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Pool {
    /// Bytes of open gRPC calls, with the data that flow control cannot hold back.
    Calls,
    /// Bytes of large requests, from their first byte to their response.
    Requests,
    /// Bytes of decoded requests with very many parts.
    Txns,
    Logins,
    PasswordTurns,
    /// Bytes of large writes in the log. A small write waits for all that are before it.
    LargeWrites,
    /// Bytes of all writes in the log.
    Proposals,
    /// Bytes of results that cannot be made in slices, such as the order of a sorted range.
    Results,
    /// Bytes of responses that the transport has not sent.
    Responses,
    /// Bytes of short responses that pass the line for [`Self::Responses`].
    Spare,
    /// Threads for slices of long work.
    Turns,
}

pub(super) const POOLS: usize = Pool::Turns as usize + 1;

impl Pool {
    const fn limit(self) -> Limit {
        match self {
            Self::Calls => Limit::OpenCalls,
            Self::Requests => Limit::RequestMemory,
            Self::Txns => Limit::TxnMemory,
            Self::Logins => Limit::PasswordsWaiting,
            Self::PasswordTurns => Limit::PasswordChecks,
            Self::LargeWrites => Limit::LargeWrites,
            Self::Proposals => Limit::PendingProposals,
            Self::Results => Limit::ResultMemory,
            Self::Responses | Self::Spare => Limit::ResponseMemory,
            Self::Turns => Limit::LongWork,
        }
    }
}

/// The part of one pool that a connection, a client or the process holds.
#[derive(Debug, Default)]
pub(super) struct Account {
    pub held: AtomicUsize,
    /// Only the first in a connection's line enters the client's line, and the first of that the line of the
    /// process. So connections and clients take turns.
    line: Mutex<()>,
    is_stuck: AtomicBool,
}

/// The most that an account may hold.
#[derive(Clone, Copy)]
enum Share {
    TimesFree(usize),
    /// 1/N of the pool, where N is this number.
    Part(usize),
}

/// The reservations that wait for one pool.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    /// Each has a clone.
    count: Arc<()>,
    freed: Notify,
}

/// A part of a pool, which is returned when this is dropped. [`Limits::claim`] makes an empty one.
#[derive(Debug)]
pub(crate) struct Reservation {
    limits: Arc<Limits>,
    pool: Pool,
    owner: Option<(Connection, Arc<Client>)>,
    /// Whether it counts in the part of strangers, too.
    is_limited: bool,
    amount: usize,
}

impl Limits {
    pub fn claim(self: &Arc<Self>, pool: Pool, connection: Option<&Connection>) -> Reservation {
        let owner = connection.map(|connection| (connection.clone(), connection.client()));
        // The other pools are used only after a login, or for it.
        let is_limited = matches!(pool, Pool::Calls | Pool::Requests | Pool::Txns)
            && connection.is_some_and(Connection::is_stranger);
        Reservation { limits: Arc::clone(self), pool, owner, is_limited, amount: 0 }
    }
}

impl Reservation {
    /// The accounts of the connection, the client, all strangers and the process.
    fn accounts(&self) -> impl Iterator<Item = (&Account, Share)> {
        let pool = self.pool as usize;
        let owner = self.owner.as_ref();
        let of_connection = owner.map(|(connection, _)| (&connection.accounts()[pool], Share::TimesFree(1)));
        let of_client = owner.map(|(_, client)| (&client.accounts[pool], Share::TimesFree(CLIENT_FACTOR)));
        let of_strangers =
            self.is_limited.then(|| (&self.limits.strangers[pool], Share::Part(STRANGERS_PART)));
        let of_process = (&self.limits.accounts[pool], Share::Part(1));
        of_connection.into_iter().chain(of_client).chain(of_strangers).chain([of_process])
    }

    /// All accounts but that of the connection.
    fn shared_accounts(&self) -> impl Iterator<Item = (&Account, Share)> {
        self.accounts().skip(self.owner.is_some().into())
    }

    fn room_in(&self, (account, share): (&Account, Share)) -> usize {
        let held = self.limits.accounts[self.pool as usize].held.load(SeqCst);
        let capacity = self.limits.capacity(self.pool);
        let free = capacity.saturating_sub(held);
        let most = match share {
            Share::TimesFree(factor) => free.saturating_mul(factor),
            Share::Part(part) => capacity / part,
        };
        most.saturating_sub(account.held.load(SeqCst)).min(free)
    }

    /// How far the owner is from having to wait.
    pub fn room(&self) -> usize {
        self.accounts().map(|account| self.room_in(account)).min().unwrap_or(0)
    }

    /// Strangers need only their part of `more_than`.
    pub fn client_has_room(&self, more_than: usize) -> bool {
        self.shared_accounts().all(|account| match account.1 {
            Share::TimesFree(_) => self.room_in(account) > more_than,
            Share::Part(part) => self.room_in(account) > more_than / part,
        })
    }

    pub fn connection(&self) -> Option<&Connection> {
        self.owner.as_ref().map(|(connection, _)| connection)
    }

    /// Sets the amount without waiting, for memory that is in use anyway.
    pub fn resize(&mut self, amount: usize) {
        // So a client has at most two huge results, which leave room for a third of another client.
        let is_capped = matches!(self.pool, Pool::Results | Pool::Txns);
        let amount =
            if is_capped { amount.min(self.limits.capacity(self.pool).div_ceil(8) * 3) } else { amount };
        for (account, _) in self.accounts().filter(|_| amount != self.amount) {
            account.held.fetch_add(amount.wrapping_sub(self.amount), SeqCst);
        }
        if amount < std::mem::replace(&mut self.amount, amount) && self.has_waiters() {
            let freed = &self.limits.waiters[self.pool as usize].freed;
            if self.pool == Pool::Spare { freed.notify_last() } else { freed.notify_waiters() }
        }
    }

    fn has_waiters(&self) -> bool {
        Arc::strong_count(&self.limits.waiters[self.pool as usize].count) > 1
    }

    /// For what takes its memory even while it waits. One connection may use the whole share of its client.
    pub fn or_reject(mut self, amount: usize) -> Result<Self, RequestError> {
        if !self.client_has_room(0) {
            return Err(RequestError::TooManyRequests(self.pool.limit()));
        }
        self.resize(amount);
        Ok(self)
    }

    /// Sets the amount if that needs no waiting.
    pub fn try_resize(&mut self, amount: usize) -> bool {
        let is_first = || self.accounts().all(|(account, _)| account.line.try_lock().is_ok());
        let is_free = amount == 0 || (self.room() > 0 && (!self.has_waiters() || is_first()));
        is_free.then(|| self.resize(amount)).is_some()
    }

    /// Waits for room. The caller applies its deadline.
    pub async fn wait_for(mut self, amount: usize) -> Self {
        if self.try_resize(amount) {
            return self;
        }
        self.limits.rejections.add_delay(self.pool.limit());
        spawned(Box::pin(self.wait_in_line(amount))).await
    }

    async fn wait_in_line(self, amount: usize) -> Self {
        let waiters = &self.limits.waiters[self.pool as usize];
        let mut places = Vec::new();
        let _counted = Arc::clone(&waiters.count);
        for level @ (account, _) in self.accounts() {
            let entered = timer_now();
            account.is_stuck.fetch_and(account.line.try_lock().is_err(), SeqCst);
            places.push(account.line.lock().await);
            // A request reserves before its bytes arrive, so a line that moves slowly is suspect, too.
            let since = if self.pool == Pool::Requests { entered } else { timer_now() };
            loop {
                let freed = waiters.freed.notified();
                if account.held.load(SeqCst) == 0 || self.room_in(level) > 0 {
                    break;
                }
                account.is_stuck.fetch_or(timer_now().duration_since(since) >= STUCK_AFTER, SeqCst);
                let _ = timeout(STUCK_AFTER, freed).await;
            }
        }
        let mut granted = self.empty();
        granted.resize(amount);
        granted
    }

    /// Waits for [`Pool::Spare`]. The newest waiter is first, because the older ones may all be stalled readers.
    pub(super) async fn wait_as_newest(mut self, amount: usize) -> Self {
        let _counted = Arc::clone(&self.limits.waiters[self.pool as usize].count);
        while self.limits.accounts[self.pool as usize].held.load(SeqCst) >= self.limits.capacity(self.pool) {
            self.limits.waiters[self.pool as usize].freed.notified().await;
        }
        self.resize(amount);
        self
    }

    fn empty(&self) -> Self {
        Self { limits: Arc::clone(&self.limits), owner: self.owner.clone(), amount: 0, ..*self }
    }

    /// The time that the owner has to make progress: `longest`, or less if other connections are stuck.
    pub fn patience(&self, longest: Duration) -> impl Future<Output = ()> + Send + use<> {
        let mut this = self.empty();
        let end = timer_now() + longest;
        this.pool = if self.pool == Pool::Spare { Pool::Responses } else { self.pool };
        let is_stuck = |account: &Account| account.is_stuck.load(SeqCst) && account.line.try_lock().is_err();
        async move {
            loop {
                sleep_until(end.min(timer_now() + STUCK_AFTER)).await;
                if timer_now() >= end || this.shared_accounts().any(|(account, _)| is_stuck(account)) {
                    return;
                }
            }
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}
