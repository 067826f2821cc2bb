//! Two servers that play the same programs, one after another.

use super::{
    draw::{REQUEST_BYTES_MAX, TXN_OPS_MAX},
    player::Player,
    request::{Step, abbreviate},
    response::{ResponseText, known_difference},
};
use crate::harness::process::{Cluster, Server, Site};
use futures::{join, try_join};
use std::{error::Error, rc::Rc};

/// Number of programs played on the same servers. Keys, leases and history are deleted in between.
const PROGRAMS_MAX: usize = 50;
/// Number of attempts to start a pair: another process may take a free port before the server listens on it.
const STARTS_MAX: usize = 5;

/// The first different response of a program.
#[derive(Clone, Debug)]
pub struct Difference {
    /// Index of the step, or the length of the program if its watches received different events.
    pub at: usize,
    pub responses: [ResponseText; 2],
}

impl Difference {
    /// A text that is equal for two differences if they differ only in their numbers.
    pub fn kind(&self) -> String {
        let texts = self.responses.each_ref().map(|response| abbreviate(response.text()));
        texts.join("\n").replace(|character: char| character.is_ascii_digit(), "")
    }
}

#[derive(Debug)]
pub enum ProgramEnd {
    /// All responses were equal.
    Equal,
    /// The row of docs/reference/differences.md that explains the difference.
    KnownDifference(&'static str),
    Difference(Difference),
}

#[derive(Debug)]
pub struct ProgramResult {
    /// Equal responses up to the end.
    pub responses: Vec<ResponseText>,
    pub end: ProgramEnd,
}

impl ProgramResult {
    pub fn difference(self) -> Option<Difference> {
        match self.end {
            ProgramEnd::Difference(difference) => Some(difference),
            ProgramEnd::Equal | ProgramEnd::KnownDifference(_) => None,
        }
    }
}

/// Configuration of the two compared servers, shared by all pairs.
#[derive(Debug)]
pub struct Templates([Cluster; 2]);

impl Templates {
    pub fn new(servers: [Server; 2]) -> Result<Rc<Self>, Box<dyn Error>> {
        let txn_ops = format!("--max-txn-ops={TXN_OPS_MAX}");
        let request_bytes = format!("--max-request-bytes={REQUEST_BYTES_MAX}");
        let flags = ["--unsafe-no-fsync", "--bcrypt-cost=4", &txn_ops, &request_bytes, "--log-level=error"];
        let prepare = |server| Cluster::prepare(server, Site::on_loopback(1)?, &flags);
        Ok(Rc::new(Self([prepare(servers[0])?, prepare(servers[1])?])))
    }
}

#[derive(Debug)]
pub struct Worker {
    templates: Rc<Templates>,
    name: String,
    /// Number of pairs started so far.
    started: usize,
    pair: Option<Pair>,
}

#[derive(Debug)]
struct Pair {
    players: [Player; 2],
    /// Number of programs played on this pair.
    played: usize,
    /// Current revision of both servers.
    revision: i64,
}

impl Worker {
    pub fn new(templates: Rc<Templates>, name: String) -> Self {
        Self { templates, name, started: 0, pair: None }
    }

    /// Plays a program on servers without keys and history.
    pub async fn play(&mut self, program: &[Step]) -> Result<ProgramResult, Box<dyn Error>> {
        let mut pair = match self.pair.take().filter(|pair| pair.played < PROGRAMS_MAX) {
            // A pair that cannot be cleared is replaced.
            Some(pair) => match pair.cleared().await {
                Ok(pair) => pair,
                Err(_) => self.start_pair().await?,
            },
            None => self.start_pair().await?,
        };
        let played = pair.play(program).await;
        self.pair = Some(pair);
        Ok(played)
    }

    /// Plays a program on newly started servers.
    pub async fn play_on_new_servers(&mut self, program: &[Step]) -> Result<ProgramResult, Box<dyn Error>> {
        self.pair = None;
        self.play(program).await
    }

    async fn start_pair(&mut self) -> Result<Pair, Box<dyn Error>> {
        let [one, two] = &self.templates.0;
        let mut failure = String::new();
        for _ in 0..STARTS_MAX {
            self.started += 1;
            let name = format!("{}-{}", self.name, self.started);
            match try_join!(
                Player::start(one.single_member_cluster(&name)?),
                Player::start(two.single_member_cluster(&name)?)
            ) {
                Ok((one, two)) => return Ok(Pair { players: [one, two], played: 0, revision: 1 }),
                Err(error) => failure = error,
            }
        }
        Err(failure.into())
    }
}

impl Pair {
    async fn cleared(mut self) -> Result<Self, tonic::Status> {
        let [one, two] = &mut self.players;
        try_join!(one.end_users(), two.end_users())?;
        let (from_one, from_two) = try_join!(one.end_leases(), two.end_leases())?;
        // Clearing takes at least one put and one delete on each server.
        self.revision = from_one.max(from_two) + 2;
        try_join!(one.clear(from_one, self.revision), two.clear(from_two, self.revision))?;
        Ok(self)
    }

    async fn play(&mut self, program: &[Step]) -> ProgramResult {
        self.played += 1;
        let [one, two] = &mut self.players;
        let mut responses = Vec::new();
        let mut end = ProgramEnd::Equal;
        for at in 0..=program.len() {
            let both = match program.get(at).map(|step| step.starting_at(self.revision)) {
                Some(step) => join!(one.send(&step), two.send(&step)),
                None => join!(one.end(), two.end()),
            };
            if both.0 != both.1 {
                end = match known_difference(&both.0, &both.1) {
                    Some(row) => ProgramEnd::KnownDifference(row),
                    None => ProgramEnd::Difference(Difference { at, responses: both.into() }),
                };
                break;
            }
            responses.push(both.0);
        }
        if !matches!(end, ProgramEnd::Equal) {
            join!(one.end(), two.end());
        }
        ProgramResult { responses, end }
    }
}
