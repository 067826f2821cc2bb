//! `quorate service`: the addresses of services, for clients and load balancers.

use super::{
    Group,
    child_process::{self, Job, Signals},
    health::Health,
    seconds,
};
use crate::output::{Outcome, json, print, replace, report, table, yaml};
use anyhow::{Context as _, Result};
use clap::{Args, Subcommand, ValueEnum};
use quorate_client::{Client, Instance, transport::Backoff};
use std::{
    ffi::OsString,
    fmt::Write as _,
    future::pending,
    path::PathBuf,
    process::{ExitCode, Stdio},
    time::Duration,
};
use tokio::{process::Command, time::timeout};

/// The pauses before a failed reload is repeated.
const RELOAD_PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(16));

#[derive(Subcommand, Debug)]
pub enum Request {
    /// Register an address of a service until this process ends
    ///
    /// If no member answers, the service runs unregistered, and the registration is retried.
    Register(Register),
    /// List the addresses of a service
    List {
        /// Name of the service
        name: String,
        /// Output format
        #[arg(short = 'w', long = "write-out", visible_short_alias = 'o', visible_alias = "output")]
        #[arg(value_name = "FORMAT", value_enum, default_value = "table")]
        output: Format,
    },
    /// List the addresses of a service now, and again whenever they change
    Watch(Watch),
}

#[derive(Args, Debug)]
pub struct Register {
    /// Name of the service
    name: String,
    /// Host and port of the service, such as 10.0.0.1:80
    #[arg(value_parser = Instance::new)]
    address: Instance,
    /// Share of the load relative to the service's other addresses; 0 is no load
    #[arg(long, default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u32).range(0..=i64::from(Instance::WEIGHT_MAX)))]
    weight: u32,
    /// Seconds until the address is removed if this process dies or cannot reach the cluster
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    ttl: u32,
    #[command(flatten)]
    health: Health,
    /// Command that runs the service. The address is removed when the command ends. Without a command, the
    /// address stays until this process ends
    #[arg(last = true)]
    command: Vec<OsString>,
}

#[derive(Args, Debug)]
pub struct Watch {
    /// Name of the service
    name: String,
    /// Output format
    #[arg(short = 'w', long = "write-out", visible_short_alias = 'o', visible_alias = "output")]
    #[arg(value_name = "FORMAT", value_enum, default_value = "table")]
    output: Format,
    /// Write the list to this file instead of standard output. The file is replaced in one step
    #[arg(long)]
    file: Option<PathBuf>,
    /// Command to run after every change, such as `nginx -s reload`. It is repeated until it succeeds
    #[arg(last = true)]
    command: Vec<OsString>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Format {
    /// Aligned columns
    Table,
    /// JSON
    Json,
    /// YAML
    Yaml,
    /// An `upstream` block for nginx
    Nginx,
    /// `server` lines for a backend of HAProxy
    Haproxy,
}

pub async fn run(client: &Client, Group { request }: Group<Request>) -> Outcome {
    match request {
        Request::Register(register) => Box::pin(register_service(client, register)).await,
        Request::List { name, output } => {
            print(&render(&name, &client.service(&name)?.list().await?, output)?)?;
            Ok(ExitCode::SUCCESS)
        }
        Request::Watch(watch) => watch_service(client, watch).await,
    }
}

async fn register_service(client: &Client, register: Register) -> Outcome {
    let Register { name, address, weight, ttl, health, command } = register;
    let (service, instance) = (client.service(&name)?.ttl(seconds(ttl)), address.with_weight(weight));
    let mut signals = Signals::listen()?;
    let registering = async {
        let Some(interval) = health.interval() else {
            let _presence = service.register(&instance);
            return pending().await;
        };
        service.register_checked(&instance, interval, || health.is_healthy(instance.address())).await
    };
    // The service runs even if it cannot be registered.
    let job = Job { command: &command, environment: &[], input: Stdio::inherit(), session: None };
    tokio::select! {
        end = child_process::run(job, &mut signals, pending()) => Ok(end?.code().into()),
        never = registering => match never {},
    }
}

async fn watch_service(client: &Client, watch: Watch) -> Outcome {
    let mut instances = client.service(&watch.name)?.watch().await?;
    loop {
        let text = render(&watch.name, instances.current(), watch.output)?;
        match &watch.file {
            None => print(&text)?,
            Some(file) => replace(file, &text, None)?,
        }
        let mut pauses = RELOAD_PAUSES;
        loop {
            let pause = pauses.fail();
            let limit = if reload(&watch.command, pause).await? { Duration::MAX } else { pause };
            if timeout(limit, instances.changed()).await.ok().transpose()?.is_some() {
                break;
            }
        }
    }
}

/// Returns whether the command has succeeded.
async fn reload(command: &[OsString], pause: Duration) -> Result<bool> {
    let Some((program, arguments)) = command.split_first() else { return Ok(true) };
    let status = Command::new(program).args(arguments).status().await;
    let status = status.with_context(|| format!("cannot run {}", program.display()))?;
    if !status.success() {
        report(format!("{} failed: {status}; trying again in {} s", program.display(), pause.as_secs()));
    }
    Ok(status.success())
}

fn render(name: &str, instances: &[Instance], format: Format) -> Result<String> {
    let mut text = String::new();
    let pairs = instances.iter().map(|instance| (instance.address(), instance.weight()));
    match format {
        Format::Json => text = json(&instances)?,
        Format::Yaml => text = yaml(&instances)?,
        Format::Table => {
            let rows = pairs.map(|(address, weight)| vec![address.to_owned(), weight.to_string()]);
            text = table(&["ADDRESS", "WEIGHT"], rows);
        }
        Format::Nginx => {
            writeln!(text, "upstream {name} {{")?;
            for (address, weight) in pairs {
                // nginx rejects a weight of 0.
                let share = if weight == 0 { "down".to_owned() } else { format!("weight={weight}") };
                writeln!(text, "    server {address} {share};")?;
            }
            if instances.is_empty() {
                // nginx rejects an upstream block without a server.
                writeln!(text, "    server 127.0.0.1:1 down;")?;
            }
            writeln!(text, "}}")?;
        }
        Format::Haproxy => {
            for (number, (address, weight)) in (1..).zip(pairs) {
                writeln!(text, "    server {name}-{number} {address} weight {weight} check")?;
            }
        }
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_are_written_in_the_formats_of_load_balancers() {
        let instances = [Instance::new("127.0.0.1:80").unwrap().with_weight(3)];
        let render = |instances, format| super::render("web", instances, format).expect("written");
        assert_eq!(
            render(&instances, Format::Nginx),
            "upstream web {\n    server 127.0.0.1:80 weight=3;\n}\n"
        );
        assert_eq!(render(&instances, Format::Yaml), "- address: 127.0.0.1:80\n  weight: 3\n");
        assert_eq!(render(&[], Format::Nginx), "upstream web {\n    server 127.0.0.1:1 down;\n}\n");
        assert_eq!(render(&instances, Format::Haproxy), "    server web-1 127.0.0.1:80 weight 3 check\n");
    }
}
