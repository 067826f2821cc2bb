//! Reads files of Compose.

use super::{Check, Container, NODE};
use anyhow::{Context as _, Result, bail};
use serde::Deserialize;
use std::collections::BTreeMap;

/// The command of the image, see `packaging/Containerfile`.
const COMMAND: &str = "etcd";

#[derive(Deserialize)]
struct Project {
    services: BTreeMap<String, Service>,
}

#[derive(Deserialize)]
struct Service {
    environment: BTreeMap<String, String>,
    healthcheck: HealthCheck,
    ports: Vec<String>,
    volumes: Vec<String>,
}

#[derive(Deserialize)]
struct HealthCheck {
    test: Vec<String>,
}

pub(super) fn services(text: &str) -> Result<Vec<Container>> {
    let project: Project = serde_saphyr::from_str(text)?;
    project.services.into_iter().map(|(name, service)| service.container(name)).collect()
}

impl Service {
    fn container(self, name: String) -> Result<Container> {
        let mut checks = Vec::new();
        match self.healthcheck.test.split_first() {
            Some((kind, command)) if kind == "CMD" => checks.push(Check::Command(command.to_vec())),
            _ => bail!("the health check of {name} does not begin with CMD"),
        }
        for port in &self.ports {
            let port = port.rsplit(':').next().unwrap_or(port).parse()?;
            checks.push(Check::Http { host: None, port, path: "/readyz".to_owned() });
        }
        // Compose interprets a source of one letter as a Windows drive, not as the name of a volume.
        let volume = |volume: &String| {
            let (source, target) = volume.split_once(':').filter(|(source, _)| source.len() > 1)?;
            Some((format!("{NODE}/volumes/{source}"), target.to_owned()))
        };
        Ok(Container {
            names: vec![name],
            environment: self.environment.into_iter().collect(),
            command: vec![COMMAND.to_owned()],
            checks,
            volumes: self
                .volumes
                .iter()
                .map(volume)
                .collect::<Option<_>>()
                .context("a volume has no name of two letters")?,
            group: 0,
            is_read_only: false,
        })
    }
}
