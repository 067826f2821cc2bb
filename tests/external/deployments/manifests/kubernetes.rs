//! Reads manifests of Kubernetes.

use super::{Check, Container, NODE};
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use std::{collections::BTreeMap, fs, path::Path};

type Texts = BTreeMap<String, String>;

pub(super) const NAMESPACE: &str = "shop";

/// The objects of a namespace.
#[derive(Default)]
pub(super) struct Objects(Vec<Object>);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Object {
    kind: String,
    metadata: Metadata,
    #[serde(default)]
    spec: Value,
    #[serde(default)]
    data: Texts,
    #[serde(default)]
    string_data: Texts,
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
struct Job {
    template: Template,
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
    config_map: Option<Metadata>,
    empty_dir: Option<Value>,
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
    #[serde(default)]
    env_from: Vec<Value>,
    #[serde(default)]
    ports: Vec<Port>,
    startup_probe: Option<Probe>,
    liveness_probe: Option<Probe>,
    readiness_probe: Option<Probe>,
    #[serde(default)]
    security_context: Limits,
    volume_mounts: Vec<Mount>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Variable {
    name: String,
    value: Option<String>,
    #[serde(default)]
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

pub(super) fn static_pod(text: &str) -> Result<Vec<Container>> {
    let pod: Object = serde_saphyr::from_str(text)?;
    let spec: Pod = serde_json::from_value(pod.spec)?;
    Ok(vec![spec.container(&pod.metadata.name, &[], &Objects::default())?])
}

impl Objects {
    pub(super) fn read(text: &str) -> Result<Self> {
        let mut objects: Vec<Object> = serde_saphyr::from_multiple(text)?;
        for secret in objects.iter_mut().filter(|object| object.kind == "Secret") {
            for content in secret.data.values_mut() {
                *content = String::from_utf8(STANDARD.decode(content.as_str())?)?;
            }
            secret.data.append(&mut secret.string_data);
        }
        Ok(Self(objects))
    }

    /// Writes the secrets and config maps into the directory of a node.
    pub(super) fn write_files(&self, node: &Path) -> Result<()> {
        for object in &self.0 {
            let folder = node.join(&object.kind).join(&object.metadata.name);
            for (name, content) in &object.data {
                fs::create_dir_all(&folder)?;
                fs::write(folder.join(name), content)?;
            }
        }
        Ok(())
    }

    /// The containers of the stateful set.
    pub(super) fn members(&self) -> Result<Vec<Container>> {
        let sets = self.of_kind::<StatefulSet>("StatefulSet")?;
        let [(name, set)] = &sets[..] else { bail!("there is no single stateful set") };
        let labels = &set.template.metadata.labels;
        let selects = |selector: &Texts| selector.iter().all(|(name, value)| labels.get(name) == Some(value));
        let budgets = self.of_kind::<DisruptionBudget>("PodDisruptionBudget")?;
        ensure!(budgets.len() == usize::from(set.replicas > 1), "wrong number of disruption budgets");
        for selector in budgets.iter().map(|(_, budget)| &budget.selector).chain([&set.selector]) {
            ensure!(selects(&selector.match_labels), "{:?} selects other pods", selector.match_labels);
        }
        let services = self.of_kind::<Service>("Service")?;
        let container = |number: usize| -> Result<Container> {
            let pod = format!("{name}-{number}");
            let dns_name = |(service, spec): &(String, Service)| match &spec.cluster_ip {
                // Each pod has a name of its own in the service that governs the set.
                Some(_) => (*service == set.service_name).then(|| format!("{pod}.{service}")),
                // Without a load balancer, a service leads to its first pod.
                None => (number == 0).then(|| service.clone()),
            };
            let names = services.iter().filter(|(_, spec)| selects(&spec.selector)).filter_map(dns_name);
            let names = names.map(|name| format!("{name}.{NAMESPACE}.svc.cluster.local")).collect();
            Ok(Container { names, ..set.template.spec.container(&pod, &set.volume_claim_templates, self)? })
        };
        (0..set.replicas).map(container).collect()
    }

    pub(super) fn jobs(&self) -> Result<Vec<Container>> {
        let jobs = self.of_kind::<Job>("Job")?;
        jobs.iter().map(|(name, job)| job.template.spec.container(name, &[], self)).collect()
    }

    /// The names and specifications of all objects of a kind.
    pub(super) fn of_kind<T: DeserializeOwned>(&self, kind: &str) -> Result<Vec<(String, T)>> {
        let of_kind = self.0.iter().filter(|object| object.kind == kind);
        let read = |object: &Object| {
            Ok((object.metadata.name.clone(), serde_json::from_value(object.spec.clone())?))
        };
        of_kind.map(read).collect()
    }

    fn data(&self, kind: &str, reference: &Value) -> Option<&Texts> {
        let name = reference["name"].as_str()?;
        Some(&self.0.iter().find(|object| object.kind == kind && object.metadata.name == name)?.data)
    }

    fn environment(&self, container: &PodContainer, pod: &str) -> Result<Texts> {
        let entry = |kind: &str, reference: &Value| -> Option<String> {
            self.data(kind, reference)?.get(reference["key"].as_str()?).cloned()
        };
        let mut environment = Texts::new();
        for source in &container.env_from {
            environment.extend(self.data("Secret", &source["secretRef"]).context("unknown secret")?.clone());
        }
        for Variable { name, value, value_from } in &container.env {
            let value = match value {
                Some(value) => Some(expand(value, &environment)),
                None if value_from["fieldRef"]["fieldPath"] == "metadata.name" => Some(pod.to_owned()),
                None => entry("Secret", &value_from["secretKeyRef"])
                    .or_else(|| entry("ConfigMap", &value_from["configMapKeyRef"])),
            };
            environment.insert(name.clone(), value.with_context(|| format!("{name} has no value"))?);
        }
        Ok(environment)
    }
}

fn expand(text: &str, environment: &Texts) -> String {
    environment.iter().fold(text.to_owned(), |text, (name, value)| text.replace(&format!("$({name})"), value))
}

impl Pod {
    fn container(&self, pod: &str, claims: &[Claim], objects: &Objects) -> Result<Container> {
        let [container] = &self.containers;
        let environment = objects.environment(container, pod)?;
        let words = container.command.iter().chain(&container.args).map(|word| expand(word, &environment));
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
            names: Vec::new(),
            command: user.chain(words).collect(),
            environment: environment.into_iter().collect(),
            checks: probes
                .into_iter()
                .flatten()
                .map(|probe| container.check(probe))
                .collect::<Result<_, _>>()?,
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
            Some(Volume { secret: Some(secret), .. }) => Ok(format!("/Secret/{}", secret.secret_name)),
            Some(Volume { config_map: Some(map), .. }) => Ok(format!("/ConfigMap/{}", map.name)),
            Some(Volume { empty_dir: Some(_), .. }) => Ok(format!("/volumes/{volume}")),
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
