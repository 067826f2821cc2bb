//! Reads manifests of Kubernetes.

use super::{Check, Container, NODE, examples};
use anyhow::{Context as _, Result, anyhow, bail};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use harness::programs;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::{collections::BTreeMap, fs, path::Path, process::Command};

type Texts = BTreeMap<String, String>;

#[derive(Deserialize)]
struct Object {
    kind: String,
    metadata: Metadata,
    #[serde(default)]
    spec: Value,
}

#[derive(Deserialize)]
struct Metadata {
    name: String,
}

#[derive(Deserialize)]
struct Service {
    #[serde(rename = "clusterIP")]
    cluster_ip: Option<String>,
    selector: Texts,
}

#[derive(Deserialize)]
struct DisruptionBudget {
    selector: Selector,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Selector {
    match_labels: Texts,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct StatefulSet {
    replicas: usize,
    service_name: String,
    selector: Selector,
    template: Template,
    volume_claim_templates: Vec<Claim>,
}

#[derive(Deserialize)]
struct Template {
    metadata: Labelled,
    spec: Pod,
}

#[derive(Deserialize)]
struct Labelled {
    labels: Texts,
}

#[derive(Deserialize)]
struct Claim {
    metadata: Metadata,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Pod {
    containers: [PodContainer; 1],
    volumes: Vec<Volume>,
    #[serde(default)]
    security_context: Identity,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct Identity {
    run_as_user: u32,
    run_as_group: u32,
    fs_group: u32,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Volume {
    name: String,
    host_path: Option<HostPath>,
    secret: Option<SecretName>,
}

#[derive(Deserialize)]
struct HostPath {
    path: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SecretName {
    secret_name: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodContainer {
    command: Vec<String>,
    #[serde(default)]
    args: Vec<String>,
    #[serde(default)]
    env: Vec<Variable>,
    ports: Vec<Port>,
    startup_probe: Probe,
    liveness_probe: Probe,
    readiness_probe: Probe,
    #[serde(default)]
    security_context: Limits,
    volume_mounts: Vec<Mount>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Variable {
    name: String,
    value_from: Value,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Port {
    name: String,
    container_port: u16,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Probe {
    http_get: HttpGet,
}

#[derive(Deserialize)]
struct HttpGet {
    host: Option<String>,
    path: String,
    /// The name of a port.
    port: String,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct Limits {
    read_only_root_filesystem: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Mount {
    name: String,
    mount_path: String,
}

pub(super) fn static_pod(text: &str, _: &Path) -> Result<Vec<Container>> {
    let pod: Object = serde_saphyr::from_str(text)?;
    let spec: Pod = serde_json::from_value(pod.spec)?;
    Ok(vec![spec.container(&pod.metadata.name, Vec::new(), &[])?])
}

pub(super) fn stateful_set(text: &str, node: &Path) -> Result<Vec<Container>> {
    create_secrets(node)?;
    let objects: Vec<Object> = serde_saphyr::from_multiple(text)?;
    let sets = of_kind::<StatefulSet>(&objects, "StatefulSet")?;
    let [(name, set)] = &sets[..] else { bail!("the file has no single stateful set") };
    let labels = &set.template.metadata.labels;
    let selects = |selector: &Texts| selector.iter().all(|(name, value)| labels.get(name) == Some(value));
    let budgets = of_kind::<DisruptionBudget>(&objects, "PodDisruptionBudget")?;
    let selectors = budgets.iter().map(|(_, budget)| &budget.selector).chain([&set.selector]);
    if budgets.is_empty() || !selectors.into_iter().all(|selector| selects(&selector.match_labels)) {
        bail!("the stateful set or its disruption budget selects other pods");
    }
    let services = of_kind::<Service>(&objects, "Service")?;
    let container = |number| {
        let pod = format!("{name}-{number}");
        let dns_name = |(service, spec): &(String, Service)| match &spec.cluster_ip {
            // Each pod has a name of its own in the service that governs the set.
            Some(_) => (*service == set.service_name).then(|| format!("{pod}.{service}")),
            None => Some(service.clone()),
        };
        let names = services.iter().filter(|(_, spec)| selects(&spec.selector)).filter_map(dns_name);
        set.template.spec.container(&pod, names.collect(), &set.volume_claim_templates)
    };
    (0..set.replicas).map(container).collect()
}

/// The names and specifications of all objects of a kind.
fn of_kind<T: DeserializeOwned>(objects: &[Object], kind: &str) -> Result<Vec<(String, T)>> {
    let of_kind = objects.iter().filter(|object| object.kind == kind);
    let read =
        |object: &Object| Ok((object.metadata.name.clone(), serde_json::from_value(object.spec.clone())?));
    of_kind.map(read).collect()
}

/// Runs the command that operators run before they create the stateful set.
fn create_secrets(node: &Path) -> Result<()> {
    #[derive(Deserialize)]
    struct Secret {
        metadata: Metadata,
        data: Texts,
    }
    let created =
        programs::output(Command::new(examples().join("certificates")).arg(node.join("authority")))?;
    for secret in serde_saphyr::from_multiple::<Secret>(&created)? {
        let folder = node.join("secrets").join(secret.metadata.name);
        fs::create_dir_all(&folder)?;
        for (name, content) in secret.data {
            fs::write(folder.join(name), STANDARD.decode(content)?)?;
        }
    }
    Ok(())
}

impl Pod {
    fn container(&self, pod: &str, names: Vec<String>, claims: &[Claim]) -> Result<Container> {
        let [container] = &self.containers;
        let pod_name = json!({"fieldRef": {"fieldPath": "metadata.name"}});
        if container.env.iter().any(|variable| variable.value_from != pod_name) {
            bail!("only variables with the name of the pod are supported");
        }
        let expand = |word: &String| {
            let one = |word: String, variable: &Variable| word.replace(&format!("$({})", variable.name), pod);
            container.env.iter().fold(word.clone(), one)
        };
        let volume = |mount: &Mount| {
            let source = self.source(&mount.name, claims)?;
            Ok((format!("{NODE}{source}"), mount.mount_path.clone()))
        };
        let probes = [&container.startup_probe, &container.liveness_probe, &container.readiness_probe];
        let Identity { run_as_user, run_as_group, fs_group } = &self.security_context;
        let user = format!(
            "setpriv --reuid {run_as_user} --regid {run_as_group} --groups {fs_group} --no-new-privs \
             --bounding-set=-all"
        );
        let user = user.split(' ').map(str::to_owned).filter(|_| *run_as_user != 0);
        Ok(Container {
            names,
            environment: Vec::new(),
            command: user.chain(container.command.iter().chain(&container.args).map(expand)).collect(),
            checks: probes.into_iter().map(|probe| container.check(probe)).collect::<Result<_, _>>()?,
            volumes: container.volume_mounts.iter().map(volume).collect::<Result<_>>()?,
            group: *fs_group,
            is_read_only: container.security_context.read_only_root_filesystem,
        })
    }

    /// The directory of the node that the volume shows.
    fn source(&self, volume: &str, claims: &[Claim]) -> Result<String> {
        if claims.iter().any(|claim| claim.metadata.name == volume) {
            return Ok(format!("/volumes/{volume}"));
        }
        match self.volumes.iter().find(|known| known.name == volume) {
            Some(Volume { host_path: Some(host), .. }) => Ok(host.path.clone()),
            Some(Volume { secret: Some(secret), .. }) => Ok(format!("/secrets/{}", secret.secret_name)),
            _ => Err(anyhow!("the pod has no volume {volume}")),
        }
    }
}

impl PodContainer {
    fn check(&self, probe: &Probe) -> Result<Check> {
        let HttpGet { host, path, port } = &probe.http_get;
        let port = self.ports.iter().find(|known| known.name == *port);
        let port = port.with_context(|| format!("the probe of {path} names an unknown port"))?.container_port;
        Ok(Check::Http { host: host.clone(), port, path: path.clone() })
    }
}
