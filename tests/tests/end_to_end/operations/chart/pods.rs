//! Runs the pods of a control plane as processes, with their arguments, variables and volumes. Only addresses and mount
//! points are replaced.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use headwater_tests::{Headwater, Process, until};
use serde_json::{Value, json};

use super::control_plane::ControlPlane;
use crate::operations::private_file;

pub struct Node<'a> {
    pub plane: &'a ControlPlane,
    pub binary: &'a Path,
    /// The name of the StatefulSet, and a port for each of its pods.
    pub name: &'a str,
    pub ports: [u16; 3],
}

pub struct Pod {
    name: String,
    binary: PathBuf,
    arguments: Vec<String>,
    variables: Vec<(String, String)>,
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

impl Node<'_> {
    /// Waits until the controllers have created `count` pods of a component, and mounts their volumes. Called again, it
    /// updates their files, as a kubelet does.
    pub async fn pods(&self, component: &str, count: usize) -> Result<Vec<Pod>> {
        let selection =
            format!("pods -l app.kubernetes.io/component={component} --field-selector=status.phase!=Failed");
        let list = until(&selection, || async {
            Ok(Some(self.plane.get(&selection).await?).filter(|list| items(&list["items"]).len() == count))
        })
        .await?;
        let mut pods = Vec::new();
        for (pod, port) in items(&list["items"]).iter().zip(self.ports) {
            pods.push(self.prepare(pod, port).await?);
        }
        Ok(pods)
    }

    /// Runs the pod of a Job, which must succeed, and returns its output.
    pub async fn job(&self, component: &str) -> Result<String> {
        self.run(&self.pods(component, 1).await?.remove(0)).await
    }

    /// The same for one of several pods.
    pub async fn run(&self, pod: &Pod) -> Result<String> {
        let output = pod.exec(&pod.arguments).await?;
        self.report(pod, json!({ "phase": "Succeeded" })).await?;
        Ok(output)
    }

    /// Runs a pod until a write kills it, and reports that.
    pub async fn kill_at_a_write(&self, pod: &Pod) -> Result<()> {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", "ulimit -c 0; ulimit -f 4; exec \"$0\" \"$@\""]);
        command.arg(&pod.binary).args(&pod.arguments);
        command.env_clear().envs(pod.variables.iter().cloned());
        let ended = Headwater::end(command).await?;
        ensure!(ended.code == -1, "{ended:?}");
        self.report(pod, json!({ "phase": "Failed" })).await
    }

    /// Reports that the container of a pod has failed with an exit code.
    pub async fn report_exit(&self, pod: &Pod, container: &str, code: i32) -> Result<()> {
        let status = json!({ "name": container, "state": { "terminated": { "exitCode": code } } });
        self.report(pod, json!({ "phase": "Failed", "containerStatuses": [status] }))
            .await
    }

    /// Reports that a pod is ready, as a kubelet does.
    pub async fn report_ready(&self, pod: &Pod) -> Result<()> {
        let since = jiff::Timestamp::now().strftime("%FT%TZ").to_string();
        let ready = json!({ "type": "Ready", "status": "True", "lastTransitionTime": since });
        self.report(pod, json!({ "phase": "Running", "conditions": [ready] }))
            .await
    }

    async fn report(&self, pod: &Pod, status: Value) -> Result<()> {
        let patch = json!({ "status": status });
        let arguments = format!(
            "patch pod {} --subresource=status --type=merge --patch={patch}",
            pod.name
        );
        self.plane.kubectl(&arguments).await.map(drop)
    }

    async fn prepare(&self, pod: &Value, port: u16) -> Result<Pod> {
        let root = self.plane.directory.join(text(&pod["metadata"]["uid"]));
        let container = &pod["spec"]["containers"][0];
        let mounts = items(&container["volumeMounts"]);
        let mut replacements = vec![
            ("$(POD_NAME)".to_owned(), text(&pod["metadata"]["name"]).to_owned()),
            ("0.0.0.0:7480".to_owned(), format!("127.0.0.1:{port}")),
            ("[::]:7480".to_owned(), format!("127.0.0.1:{port}")),
        ];
        for (n, port) in self.ports.iter().enumerate() {
            replacements.push((
                format!("{0}-{n}.{0}-nodes:7480", self.name),
                format!("127.0.0.1:{port}"),
            ));
        }
        let mut files = Vec::new();
        for volume in items(&pod["spec"]["volumes"]) {
            let mount = mounts.iter().find(|mount| mount["name"] == volume["name"]);
            let mount = mount.with_context(|| format!("{volume} is not mounted"))?;
            let directory = match volume["persistentVolumeClaim"]["claimName"].as_str() {
                Some(claim) => {
                    let claim = self.plane.get(&format!("pvc {claim}")).await?;
                    self.plane.directory.join(text(&claim["metadata"]["uid"]))
                }
                None => root.join(text(&volume["name"])),
            };
            fs::create_dir_all(&directory)?;
            replacements.push((text(&mount["mountPath"]).to_owned(), directory.display().to_string()));
            for source in items(&volume["projected"]["sources"]).iter().chain([volume]) {
                files.extend(
                    self.files(source)
                        .await?
                        .into_iter()
                        .map(|file| (directory.clone(), file)),
                );
            }
        }
        let local = |text: &str| {
            let text = replacements
                .iter()
                .fold(text.to_owned(), |text, (from, to)| text.replace(from, to));
            ensure!(!text.contains(":7480"), "an address names no pod: {text}");
            Ok(text)
        };
        for (directory, (name, content)) in files {
            private_file(&directory, &name, &local(&content)?)?;
        }
        let variable = |entry: &Value| Ok((text(&entry["name"]).to_owned(), local(text(&entry["value"]))?));
        Ok(Pod {
            name: text(&pod["metadata"]["name"]).to_owned(),
            binary: self.binary.to_owned(),
            arguments: items(&container["args"])
                .iter()
                .map(text)
                .map(local)
                .collect::<Result<_>>()?,
            variables: items(&container["env"]).iter().map(variable).collect::<Result<_>>()?,
        })
    }

    /// Names and contents of the files that a Secret or a ConfigMap gives to a volume.
    async fn files(&self, source: &Value) -> Result<Vec<(String, String)>> {
        let mut files = Vec::new();
        for (kind, decode) in [("secret", "|base64decode"), ("configMap", "")] {
            let Some(source) = source.get(kind) else { continue };
            let name = text(source.get("secretName").unwrap_or(&source["name"]));
            // The template prints the data as YAML with quoted values.
            let template =
                format!("{{{{range $k, $v := .data}}}}{{{{$k}}}}: {{{{$v{decode}|printf \"%q\"}}}}\n{{{{end}}}}");
            self.plane.write("template", template)?;
            let data = self
                .plane
                .kubectl(&format!("get {kind} {name} -o go-template-file=template"))
                .await?;
            let data: std::collections::BTreeMap<String, String> = serde_saphyr::from_str(&data)?;
            for item in items(&source["items"]) {
                let content = data
                    .get(text(&item["key"]))
                    .with_context(|| format!("{name} lacks {item}"))?;
                files.push((text(&item["path"]).to_owned(), content.clone()));
            }
            if source["items"].is_null() {
                files.extend(data);
            }
        }
        Ok(files)
    }
}

impl Pod {
    pub fn start(&self) -> Result<Process> {
        Process::start("a pod", &mut self.command(&self.arguments))
    }

    /// Its argument that begins so.
    pub fn argument(&self, start: &str) -> Result<String> {
        let found = self.arguments.iter().find(|argument| argument.starts_with(start));
        found.cloned().with_context(|| format!("{} has no {start}", self.name))
    }

    /// Runs a command as `kubectl exec` does. It must succeed.
    pub async fn exec(&self, arguments: &[impl AsRef<str>]) -> Result<String> {
        let ended = Headwater::end(self.command(arguments)).await?;
        ensure!(ended.code == 0, "{ended:?}");
        Ok(ended.stdout)
    }

    /// Lets the commands of `user` reach the daemon of this pod.
    pub fn enter(&self, user: Headwater) -> Headwater {
        self.variables
            .iter()
            .fold(user, |user, (name, value)| user.with_env(name, value))
    }

    fn command(&self, arguments: &[impl AsRef<str>]) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(arguments.iter().map(AsRef::as_ref));
        command.env_clear().envs(self.variables.iter().cloned());
        command
    }
}
