//! `quorate service`: the addresses of services, for clients and load balancers.

use super::{
    child_process,
    session::{Ending, Session},
};
use crate::{
    client::{
        Client, is_temporary,
        requests::{below, put, when},
        watch::{changed, gone},
    },
    output::{Outcome, json, print, replace, report, table, yaml},
};
use anyhow::{Context as _, Result};
use clap::{Args, Subcommand, ValueEnum};
use quorate_web::proto::mvccpb::KeyValue;
use serde::{Deserialize, Serialize};
use std::{
    ffi::OsString,
    fmt::{Display, Write as _},
    future::{Future, pending},
    path::PathBuf,
    pin::{Pin, pin},
    process::{ExitCode, Stdio},
    time::Duration,
};
use tokio::{process::Command, time::sleep};
use tonic::{Code, Status};

/// The prefix of all services.
const FOLDER: &str = "services/";
/// The maximum weight that all supported load balancers accept.
const WEIGHT_MAX: u32 = 256;
/// Pause between two attempts to register or to read the registry.
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Subcommand, Debug)]
pub enum Request {
    /// Register an address of a service until this process ends
    ///
    /// If no member answers, the service runs unregistered, and the registration is retried.
    Register(Register),
    /// List the addresses of a service
    List {
        /// Name of the service
        #[arg(value_parser = name)]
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
    #[arg(value_parser = name)]
    name: String,
    /// Host and port of the service, such as 10.0.0.1:80
    #[arg(value_parser = address)]
    address: String,
    /// Share of the load relative to the service's other addresses; 0 is no load
    #[arg(long, default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u32).range(0..=i64::from(WEIGHT_MAX)))]
    weight: u32,
    /// Seconds until the address is removed if this process dies or cannot reach the cluster
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    ttl: u32,
    /// Command that runs the service. The address is removed when the command ends. Without a command, the
    /// address stays until this process ends
    #[arg(last = true)]
    command: Vec<OsString>,
}

#[derive(Args, Debug)]
pub struct Watch {
    /// Name of the service
    #[arg(value_parser = name)]
    name: String,
    /// Output format
    #[arg(short = 'w', long = "write-out", visible_short_alias = 'o', visible_alias = "output")]
    #[arg(value_name = "FORMAT", value_enum, default_value = "table")]
    output: Format,
    /// Write the list to this file instead of standard output. The file is replaced in one step
    #[arg(long)]
    file: Option<PathBuf>,
    /// Command to run after every change, such as `nginx -s reload`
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

#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Instance {
    address: String,
    weight: u32,
}

fn name(text: &str) -> Result<String, &'static str> {
    if text.is_empty() || text.contains('/') {
        Err("the name of a service must not be empty or contain a slash")
    } else {
        Ok(text.to_owned())
    }
}

/// Checks the characters, because the address becomes part of a load balancer's configuration.
fn address(text: &str) -> Result<String, &'static str> {
    let is_plain = |character: char| character.is_alphanumeric() || ".:-_[]%/".contains(character);
    if text.is_empty() || !text.chars().all(is_plain) {
        Err("expected a host with a port, such as 10.0.0.1:80")
    } else {
        Ok(text.to_owned())
    }
}

pub async fn run(client: &Client, request: Request) -> Outcome {
    match request {
        Request::Register(register) => register_service(client, register).await,
        Request::List { name, output } => {
            print(&render(&name, &instances(client, &name).await?.0, output)?)?;
            Ok(ExitCode::SUCCESS)
        }
        Request::Watch(watch) => watch_service(client, watch).await,
    }
}

async fn register_service(client: &Client, register: Register) -> Outcome {
    let Register { name, address, weight, ttl, command } = register;
    let key = format!("{FOLDER}{name}/{address}");
    let value = serde_json::to_string(&Instance { address, weight })?;
    // The service runs even if it cannot be registered.
    let mut running = pin!(child_process::run(&command, &[], Stdio::inherit(), pending()));
    loop {
        match keep_registered(client, &key, &value, ttl, running.as_mut()).await {
            Ok(Some(ended)) => return ended,
            Ok(None) => {}
            Err(error) => {
                report(format!("cannot register {key}, trying again: {}", error.message()));
                tokio::select! {
                    ended = &mut running => return ended,
                    () = sleep(PAUSE) => {}
                }
            }
        }
    }
}

/// Keeps the service registered until it ends, or until its key is lost.
async fn keep_registered(
    client: &Client,
    key: &str,
    value: &str,
    ttl_s: u32,
    mut running: Pin<&mut impl Future<Output = Outcome>>,
) -> Result<Option<Outcome>, Status> {
    let session = tokio::select! {
        session = Session::open(client, ttl_s, Ending::BeforeExpiry) => session?,
        ended = &mut running => return Ok(Some(ended)),
    };
    let place = when(Vec::new(), [put(key, value, session.lease)], None);
    let lost = async {
        tokio::select! {
            _ = session.lost() => {}
            () = gone(client, key, None) => {}
        }
    };
    let ended = tokio::select! {
        ended = &mut running => Ok(Some(ended)),
        lost = async { client.txn(&place).await.map(drop)?; lost.await; Ok(None) } => lost,
    };
    session.close().await;
    ended
}

/// The instances of a service, and the revision at which they were read.
async fn instances(client: &Client, name: &str) -> Result<(Vec<Instance>, i64), Status> {
    let found = client.range(&below(&format!("{FOLDER}{name}/"))).await?;
    let read = |kv: &KeyValue| {
        // An invalid key of another client does not hide the valid ones.
        let ignore = |why: &dyn Display| {
            report(format!("ignoring the key {}: {why}", String::from_utf8_lossy(&kv.key)))
        };
        let instance: Instance = serde_json::from_slice(&kv.value).map_err(|error| ignore(&error)).ok()?;
        address(&instance.address).map_err(|error| ignore(&error)).ok()?;
        Some(Instance { weight: instance.weight.min(WEIGHT_MAX), ..instance })
    };
    Ok((found.kvs.iter().filter_map(read).collect(), found.header.unwrap_or_default().revision))
}

async fn watch_service(client: &Client, watch: Watch) -> Outcome {
    let mut last = None;
    loop {
        let (found, revision) = match instances(client, &watch.name).await {
            // The previous list stays in use while no member answers.
            Err(status) if last.is_some() && is_temporary(&status) => {
                report(status.message());
                sleep(PAUSE).await;
                continue;
            }
            found => found?,
        };
        let text = render(&watch.name, &found, watch.output)?;
        if last.as_ref() != Some(&text) {
            load(&watch, &text).await?;
            last = Some(text);
        }
        match changed(client, &below(&format!("{FOLDER}{}/", watch.name)), revision + 1).await {
            // The list is read again, because changes may have been missed.
            Err(status) if status.code() == Code::Aborted || is_temporary(&status) => {}
            changed => changed?,
        }
    }
}

async fn load(watch: &Watch, text: &str) -> Result<()> {
    match &watch.file {
        None => print(text)?,
        Some(file) => replace(file, text, None)?,
    }
    if let Some((program, arguments)) = watch.command.split_first() {
        let status = Command::new(program)
            .args(arguments)
            .status()
            .await
            .with_context(|| format!("cannot run {}", program.display()))?;
        if !status.success() {
            report(format!("{} failed: {status}", program.display()));
        }
    }
    Ok(())
}

fn render(name: &str, instances: &[Instance], format: Format) -> Result<String> {
    let mut text = String::new();
    match format {
        Format::Json => text = json(&instances)?,
        Format::Yaml => text = yaml(&instances)?,
        Format::Table => {
            let rows =
                instances.iter().map(|instance| vec![instance.address.clone(), instance.weight.to_string()]);
            text = table(&["ADDRESS", "WEIGHT"], rows);
        }
        Format::Nginx => {
            writeln!(text, "upstream {name} {{")?;
            for Instance { address, weight } in instances {
                // nginx rejects a weight of 0.
                let share = if *weight == 0 { "down".to_owned() } else { format!("weight={weight}") };
                writeln!(text, "    server {address} {share};")?;
            }
            if instances.is_empty() {
                // nginx rejects an upstream block without a server.
                writeln!(text, "    server 127.0.0.1:1 down;")?;
            }
            writeln!(text, "}}")?;
        }
        Format::Haproxy => {
            for (number, Instance { address, weight }) in (1..).zip(instances) {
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
        let instances = [Instance { address: "127.0.0.1:80".into(), weight: 3 }];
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
