//! One member of etcd and one of Quorate, which play the same programs.

use super::{
    player::Player,
    request::{Request, Step},
    response::{ResponseText, known_difference},
};
use harness::prelude::*;
use tokio::try_join;

/// Number of programs played on the same servers. Keys, leases and history are deleted in between.
const PROGRAMS_MAX: usize = 50;
/// A lease with the minimum TTL looks the same on both servers for this long. Then it starts to expire.
const SHORT_LEASE_LIFE: Duration = Duration::from_secs(1);

/// The responses to a program.
#[derive(Default, Debug)]
pub struct Played {
    /// The responses up to the first difference. After the last step follow the events of all watches.
    pub equal: Vec<ResponseText>,
    /// The first responses of etcd and Quorate that differ without a known reason.
    pub difference: Option<[ResponseText; 2]>,
}

#[derive(Debug)]
pub struct Pair {
    players: [Player; 2],
    /// Number of programs played on this pair.
    played: usize,
    /// The revision of both servers at the start of a program.
    revision: i64,
}

impl Pair {
    pub async fn start() -> Result<Self> {
        let players = try_join!(Player::start(Server::Etcd), Player::start(Server::Quorate))?.into();
        Ok(Self { players, played: 0, revision: 1 })
    }

    /// Plays a program on servers without keys and history.
    pub async fn play(&mut self, program: &[Step]) -> Result<Played> {
        // Clearing fails if the last program has locked root out.
        if self.played == PROGRAMS_MAX || self.played > 0 && self.clear().await.is_err() {
            self.players.iter().try_for_each(Player::check_alive)?;
            *self = Self::start().await?;
        }
        self.played += 1;
        let [etcd, quorate] = &mut self.players;
        let (mut played, mut short_lease) = (Played::default(), None);
        let mut sent = Vec::new();
        for step in program.iter().map(|step| Some(step.starting_at(self.revision))).chain([None]) {
            let begun = Instant::now();
            let (theirs, ours) = match &step {
                Some(step) => try_join!(etcd.send(step), quorate.send(step))?,
                None => try_join!(etcd.end(), quorate.end())?,
            };
            if let Some(Step { request: Request::LeaseGrant(LeaseGrantRequest { ttl: ..=1, .. }), .. }) = step
                && matches!(theirs, ResponseText::Success(_))
            {
                short_lease.get_or_insert(begun);
            }
            sent.extend(step);
            if theirs != ours {
                let is_expiring = short_lease.is_some_and(|granted| granted.elapsed() > SHORT_LEASE_LIFE);
                match known_difference(&sent, &theirs, &ours).or(is_expiring.then_some("a lease expires")) {
                    Some(reason) => println!("a program ends at a known difference: {reason}"),
                    None => played.difference = Some([theirs, ours]),
                }
                try_join!(etcd.end(), quorate.end())?;
                break;
            }
            played.equal.push(theirs);
        }
        Ok(played)
    }

    async fn clear(&mut self) -> Result<(), Status> {
        let [etcd, quorate] = &mut self.players;
        try_join!(etcd.end_users(), quorate.end_users())?;
        let (theirs, ours) = try_join!(etcd.end_leases(), quorate.end_leases())?;
        // Clearing takes at least one put and one delete on each server.
        self.revision = theirs.max(ours) + 2;
        try_join!(etcd.clear(theirs, self.revision), quorate.clear(ours, self.revision)).map(drop)
    }
}
