//! Hashing of passwords. A hash is made expensive on purpose and takes almost 0.1 s of processor time, so
//! hashes run on blocking threads, one at a time, and correct passwords are remembered.

use crate::limits::{Limits, connection::Connection, pool::Pool};
use crate::runtime::{random_bytes, spawn_blocking};
use aws_lc_rs::{hmac, rand::SystemRandom};
use quorate_core::command::RequestError;
use std::{
    collections::HashSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

/// Number of remembered correct passwords. At this number all are forgotten, and each user's next login is
/// hashed again.
pub(crate) const REMEMBERED_MAX: usize = 16_384;
/// Maximum length of a password: bcrypt ignores further bytes.
pub(crate) const PASSWORD_BYTES_MAX: usize = 72;

/// Hashes and checks passwords for the whole process.
#[derive(Debug)]
pub(crate) struct Passwords {
    limits: Arc<Limits>,
    /// A random key of this process, so that remembered passwords are useless to other processes.
    key: hmac::Key,
    /// Keyed digests of each remembered password with its hash.
    verified: Arc<Mutex<HashSet<[u8; 32]>>>,
}

impl Passwords {
    pub fn new(limits: Arc<Limits>) -> Self {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new())
            .expect("the system has random numbers");
        Self { limits, key, verified: Arc::default() }
    }

    /// Hashes a password of at most [`PASSWORD_BYTES_MAX`].
    #[expect(clippy::disallowed_methods, reason = "the member never receives a request without its hash")]
    pub async fn hash(
        &self,
        password: Vec<u8>,
        connection: Option<&Connection>,
    ) -> Result<String, RequestError> {
        let cost = self.limits.options.bcrypt_cost;
        self.run_queued(connection, move || {
            let hash = bcrypt::hash_with_salt(password, cost, random_bytes());
            hash.map(|hash| hash.format_for_version(bcrypt::Version::TwoB))
                .map_err(|_| RequestError::outcome_unknown(false))
        })
        .await?
    }

    /// Checks a password against a hash. Without a hash the check fails after the same time, so that clients
    /// cannot find out which users exist.
    pub async fn verify(
        &self,
        password: Vec<u8>,
        hash: Option<String>,
        connection: Option<&Connection>,
    ) -> Result<bool, RequestError> {
        let Some(hash) = hash else {
            return self.hash(password, connection).await.map(|_| false);
        };
        let tag = self.tag(&password, &hash);
        if lock(&self.verified).contains(&tag) {
            return Ok(true);
        }
        let verified = Arc::clone(&self.verified);
        let check = move || {
            // After a restart, many clients log in at once with the same password. Only the first needs the hash.
            let is_known = lock(&verified).contains(&tag);
            let is_correct = is_known || bcrypt::verify(password, &hash).unwrap_or(false);
            let mut verified = lock(&verified);
            if is_correct && verified.insert(tag) && verified.len() > REMEMBERED_MAX {
                *verified = [tag].into();
            }
            is_correct
        };
        self.run_queued(connection, check).await
    }

    fn tag(&self, password: &[u8], hash: &str) -> [u8; 32] {
        let mut context = hmac::Context::with_key(&self.key);
        context.update(&(hash.len() as u64).to_le_bytes());
        context.update(hash.as_bytes());
        context.update(password);
        context.sign().as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    /// Runs expensive work on a blocking thread when its turn comes. Each client has at most one place in the
    /// queue of the process, so a client with many logins delays another client by at most one login. Clients
    /// that disconnect leave the queue.
    #[expect(clippy::disallowed_methods, reason = "the member never receives the request of this client")]
    async fn run_queued<T: Send + 'static>(
        &self,
        connection: Option<&Connection>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, RequestError> {
        let places = self.limits.claim(Pool::Logins, connection).or_reject(1)?;
        let turns = self.limits.claim(Pool::PasswordTurns, connection).wait_for(1);
        let turns = match connection {
            Some(connection) => tokio::select! {
                biased;
                turns = turns => turns,
                // The client does not receive the error.
                () = connection.disconnected() => return Err(RequestError::timed_out()),
            },
            None => turns.await,
        };
        // The permits move into the task, because the task keeps running if the request is cancelled.
        let working = spawn_blocking(move || {
            let _until_then = (places, turns);
            work()
        });
        Ok(working.await)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::PASSWORDS_WAITING_MAX;
    use crate::{limits::connection::Origin, observe::metrics::counters::Traffic, options::Options};
    use futures::future::{join, join_all, join3};
    use quorate_core::command::limit::Limit;
    use std::sync::atomic::{AtomicUsize, Ordering};

    fn cheap() -> Passwords {
        Passwords::new(Arc::new(Limits::new(Arc::new(Options { bcrypt_cost: 4, ..Options::default() }))))
    }

    fn connect(limits: &Arc<Limits>, address: [u8; 4]) -> Connection {
        Connection::new(
            limits,
            &Traffic::default(),
            Origin { address: Some((address, 1).into()), ..Origin::default() },
        )
    }

    #[tokio::test]
    async fn only_the_hashed_password_is_verified_even_when_remembered() {
        let passwords = cheap();
        let hash = passwords.hash(b"secret".to_vec(), None).await.expect("hashed");
        for _ in 0..2 {
            assert_eq!(passwords.verify(b"secret".to_vec(), Some(hash.clone()), None).await, Ok(true));
            assert_eq!(passwords.verify(b"guess".to_vec(), Some(hash.clone()), None).await, Ok(false));
        }
        assert_eq!(passwords.verify(b"secret".to_vec(), None, None).await, Ok(false));
        assert_eq!(lock(&passwords.verified).len(), 1);
    }

    #[tokio::test]
    async fn a_waiting_login_uses_the_result_of_an_earlier_one() {
        let passwords = cheap();
        let earlier = passwords.limits.claim(Pool::PasswordTurns, None).or_reject(1);
        // No password has this hash, so only the memory can confirm it.
        let waiting = passwords.verify(b"secret".to_vec(), Some("no hash".into()), None);
        let succeed = async {
            lock(&passwords.verified).insert(passwords.tag(b"secret", "no hash"));
            drop(earlier);
        };
        assert_eq!(join(waiting, succeed).await.0, Ok(true));
    }

    /// The library's non-truncating functions reject a password of this length, which Go accepts.
    #[tokio::test]
    async fn every_byte_of_the_longest_password_counts() {
        let passwords = cheap();
        let longest = vec![b'a'; PASSWORD_BYTES_MAX];
        let hash = passwords.hash(longest.clone(), None).await.expect("hashed");
        assert_eq!(passwords.verify(longest.clone(), Some(hash.clone()), None).await, Ok(true));
        assert_eq!(passwords.verify(longest[1..].to_vec(), Some(hash), None).await, Ok(false));
    }

    #[tokio::test]
    async fn logins_above_the_queue_limit_are_rejected() {
        let passwords = cheap();
        let waiting = passwords
            .limits
            .claim(Pool::Logins, None)
            .or_reject(PASSWORDS_WAITING_MAX)
            .expect("no login is waiting");
        let rejected = Err(RequestError::TooManyRequests(Limit::PasswordsWaiting));
        assert_eq!(passwords.hash(b"secret".to_vec(), None).await, rejected);
        drop(waiting);
        assert!(passwords.hash(b"secret".to_vec(), None).await.is_ok());
    }

    #[tokio::test]
    async fn many_logins_of_one_client_delay_others_by_one() {
        let limits = Arc::new(Limits::new(Arc::new(Options::default())));
        let many = connect(&limits, [10, 0, 0, 1]);
        let one = connect(&limits, [10, 0, 0, 2]);
        let passwords = cheap();
        let busy = passwords.limits.claim(Pool::PasswordTurns, None).or_reject(1);
        // The work itself counts, because the results may arrive in another order.
        let done = Arc::new(AtomicUsize::new(0));
        let login = |client| {
            let done = Arc::clone(&done);
            passwords.run_queued(Some(client), move || done.fetch_add(1, Ordering::Relaxed))
        };
        let guesses = join_all((0..50).map(|_| login(&many)));
        let (_, done_before, ()) = join3(guesses, login(&one), async { drop(busy) }).await;
        assert_eq!(done_before, Ok(1));
    }

    #[tokio::test]
    async fn disconnected_clients_leave_the_password_queue() {
        let limits = Arc::new(Limits::new(Arc::new(Options::default())));
        let passwords = cheap();
        let gone = connect(&limits, [10, 0, 0, 1]);
        let working = passwords
            .limits
            .claim(Pool::PasswordTurns, None)
            .or_reject(1)
            .expect("no password is being hashed");
        gone.mark_disconnected();
        assert_eq!(passwords.hash(b"secret".to_vec(), Some(&gone)).await, Err(RequestError::timed_out()));
        assert_eq!(passwords.limits.claim(Pool::Logins, None).room(), PASSWORDS_WAITING_MAX);
        drop(working);
    }

    #[tokio::test]
    async fn hashes_made_by_etcd_are_accepted() {
        let passwords = cheap();
        // Go marks the same algorithm as `2a`.
        let other =
            passwords.hash(b"quorate".to_vec(), None).await.expect("hashed").replacen("$2b$", "$2a$", 1);
        assert_eq!(passwords.verify(b"quorate".to_vec(), Some(other), None).await, Ok(true));
        assert_eq!(passwords.verify(b"quorate".to_vec(), Some("no hash".into()), None).await, Ok(false));
    }
}
