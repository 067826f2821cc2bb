//! A program of the user. It reaches the members through proxies that reset and cut its connections.

use crate::{clients::Clients, options::Options, testbed::Testbed, verdict::Exit};
use harness::{
    prelude::*,
    random::Random,
    wire::{self, Wire},
};
use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use std::{
    cell::{Cell, RefCell},
    future::pending,
    path::Path,
    process::Stdio,
    sync::Arc,
};
use tokio::{
    net::{TcpListener, TcpStream},
    process::{Child, Command},
    sync::Notify,
    time::sleep,
};

/// The file in the folder of the run to which the program may write a history.
pub const HISTORY: &str = "command-history";

/// Dropping it kills all processes of the program.
pub struct Program {
    child: RefCell<Option<Child>>,
    group: Pid,
    links: Arc<Links>,
    seed: u64,
    /// The faults of members that have ended while the program ran.
    faults: Cell<usize>,
    exit: Cell<Option<Exit>>,
}

#[derive(Default)]
struct Links {
    wire: Wire,
    reset: Notify,
}

impl Program {
    /// `None`: the user has given no command.
    pub async fn start(options: &Options, testbed: &Testbed, folder: &Path) -> Result<Option<Self>> {
        let Some((name, arguments)) = options.flags_and_command().1.split_first() else { return Ok(None) };
        let (links, mut endpoints) = (Arc::<Links>::default(), Vec::new());
        for member in testbed.cluster.addresses() {
            let listener = TcpListener::bind(free_address()?).await?;
            endpoints.push(format!(
                "http{}://{}",
                if options.secure { "s" } else { "" },
                listener.local_addr()?
            ));
            tokio::spawn(Arc::clone(&links).serve(listener, member));
        }
        let history = std::path::absolute(folder.join(HISTORY))?;
        if history.exists() {
            std::fs::remove_file(&history).context("cannot delete the history of an earlier command")?;
        }
        let mut command = Command::new(name);
        // Settings for another cluster, such as a discovery domain, must not lead the program there.
        for (variable, _) in
            std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"ETCDCTL_"))
        {
            command.env_remove(variable);
        }
        command.args(arguments).envs(testbed.credentials()?).stdin(Stdio::null()).process_group(0);
        command.env("ETCDCTL_ENDPOINTS", endpoints.join(",")).env("CHAOS_HISTORY", history);
        let child = command.env("CHAOS_SECONDS", options.seconds.to_string()).spawn();
        let child = child.with_context(|| format!("cannot run the command {name:?}"))?;
        let group = Pid::from_raw(child.id().context("the command has no process")?.try_into()?);
        let (child, seed) = (RefCell::new(Some(child)), options.seed);
        Ok(Some(Self { child, group, links, seed, faults: Cell::new(0), exit: Cell::new(None) }))
    }

    /// Breaks the connections of the program while it runs. Completes only if it fails.
    pub async fn failure(&self, clients: &Clients) -> anyhow::Error {
        let mut child = self.child.take().expect("called once");
        let status = tokio::select! {
            status = child.wait() => status,
            () = self.break_connections(clients) => unreachable!("the faults do not end"),
        };
        let _ = killpg(self.group, Signal::SIGKILL);
        let (faults, has_succeeded) =
            (self.faults.get(), status.as_ref().is_ok_and(|status| status.success()));
        self.exit.set(Some(if has_succeeded { Exit::Valid } else { Exit::Violation }));
        if !has_succeeded {
            return status
                .map_or_else(anyhow::Error::from, |status| anyhow!("the command has failed: {status}"));
        }
        clients.say(&format!("the command has succeeded under {faults} faults of members"));
        if faults == 0 {
            clients.note_incomplete("the command ended before the first fault did; let it run longer".into());
        }
        pending().await
    }

    pub fn runs(&self) -> bool {
        self.exit.get().is_none()
    }

    pub fn count_fault(&self) {
        self.faults.set(self.faults.get() + 1);
    }

    pub fn exit(&self) -> Exit {
        self.exit.get().unwrap_or(Exit::Undecided)
    }

    async fn break_connections(&self, clients: &Clients) {
        let mut random = Random::new(self.seed, u64::MAX);
        loop {
            sleep(clients.election_timeout * (2 + random.below(8) as u32)).await;
            if random.below(2) == 0 {
                clients.say("the connections of the command are reset");
                self.links.reset.notify_waiters();
            } else {
                let length = clients.election_timeout * (1 + random.below(8) as u32);
                clients.say(&format!("the command is cut off for {length:?}"));
                self.links.wire.cut();
                sleep(length).await;
                self.links.wire.heal();
            }
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // After the end of the program, the number of its group may belong to another process.
        if self.runs() {
            let _ = killpg(self.group, Signal::SIGKILL);
        }
    }
}

impl Links {
    async fn serve(self: Arc<Self>, listener: TcpListener, member: String) {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => drop(tokio::spawn(Arc::clone(&self).forward(stream, member.clone()))),
                Err(_) => sleep(Duration::from_millis(100)).await,
            }
        }
    }

    async fn forward(self: Arc<Self>, mut program: TcpStream, member: String) -> std::io::Result<()> {
        let mut member = TcpStream::connect(member).await?;
        tokio::select! {
            ended = wire::connect(&mut program, &mut member, &self.wire, &self.wire) => return ended,
            () = self.reset.notified() => {}
        }
        program.set_zero_linger().and(member.set_zero_linger())
    }
}
