//! A genuine Kubernetes control plane on loopback. It has no node, so its pods stay pending.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};
use headwater_tests::ports::free_port;
use headwater_tests::until::until_with_backoff;
use headwater_tests::{Authority, Headwater, Process, TestEnvironment};
use serde_json::{Value, json};

use crate::operations::workspace;

/// Its programs run in one directory, in which `packaging` is that of the sources. Their arguments are split at spaces.
pub struct ControlPlane {
    pub directory: PathBuf,
    servers: Vec<Process>,
}

impl ControlPlane {
    /// Starts etcd and the API server, with a namespace that admits restricted pods only.
    pub async fn start(env: &TestEnvironment) -> Result<ControlPlane> {
        let directory = env.new_folder("kubernetes")?;
        std::os::unix::fs::symlink(workspace().join("packaging"), directory.join("packaging"))?;
        Authority::new(&directory)?.sign("server")?;
        let mut plane = ControlPlane {
            directory,
            servers: Vec::new(),
        };
        let (etcd, peer, port) = (free_port()?, free_port()?, free_port()?);
        let token = format!("{:x}", rand::random::<u128>());
        plane.write("tokens", format!("{token},admin,1,system:masters"))?;
        let cluster = json!({ "server": format!("https://127.0.0.1:{port}"), "certificate-authority": "ca.pem" });
        let config = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "clusters": [{ "name": "test", "cluster": cluster }],
            "users": [{ "name": "test", "user": { "token": token } }],
            "contexts": [{ "name": "test", "context": { "cluster": "test", "user": "test", "namespace": "backup" } }],
        });
        plane.write("kubeconfig", config)?;
        let [etcd, peer] = [etcd, peer].map(|port| format!("http://127.0.0.1:{port}"));
        let arguments = format!(
            "--listen-client-urls={etcd} --advertise-client-urls={etcd} --listen-peer-urls={peer} \
             --initial-advertise-peer-urls={peer} --initial-cluster=default={peer}"
        );
        plane.serve("etcd", &arguments)?;
        let arguments = format!(
            "--etcd-servers={etcd} --bind-address=127.0.0.1 --secure-port={port} --advertise-address=127.0.0.1 \
             --endpoint-reconciler-type=none --tls-cert-file=server.pem --tls-private-key-file=server.key \
             --token-auth-file=tokens --authorization-mode=RBAC --service-account-issuer=test \
             --service-account-key-file=server.pem --service-account-signing-key-file=server.key"
        );
        plane.serve("kube-apiserver", &arguments)?;
        let log = plane.directory.join("kube-apiserver.log");
        plane.servers[1].until_it_listens(port, &log).await?;
        until_with_backoff("the API server", || async {
            Ok(plane.kubectl("get --raw /readyz").await.ok())
        })
        .await?;
        plane.kubectl("create namespace backup").await?;
        plane
            .kubectl("label namespace backup pod-security.kubernetes.io/enforce=restricted")
            .await?;
        Ok(plane)
    }

    /// Starts the controllers that create and delete pods and claims.
    pub fn start_controllers(&mut self) -> Result<()> {
        self.serve(
            "kube-controller-manager",
            "--kubeconfig=kubeconfig --secure-port=0 --leader-elect=false \
             --controllers=statefulset,deployment,replicaset,job,serviceaccount,garbagecollector,pvc-protection",
        )
    }

    pub fn write(&self, file: &str, content: impl ToString) -> Result<()> {
        Ok(fs::write(self.directory.join(file), content.to_string())?)
    }

    pub async fn kubectl(&self, arguments: &str) -> Result<String> {
        self.client("kubectl", arguments).await
    }

    /// Runs `helm VERB RELEASE` on the chart.
    pub async fn helm(&self, verb_and_release: &str, flags: &str) -> Result<String> {
        self.client("helm", &format!("{verb_and_release} packaging/helm/headwater {flags}"))
            .await
    }

    pub async fn get(&self, what: &str) -> Result<Value> {
        Ok(serde_json::from_str(
            &self.kubectl(&format!("get {what} -o json")).await?,
        )?)
    }

    pub async fn client(&self, program: &str, arguments: &str) -> Result<String> {
        let ended = Headwater::end(self.command(program, &format!("--kubeconfig=kubeconfig {arguments}"))?).await?;
        ensure!(ended.code == 0, "{program} failed: {}{}", ended.stdout, ended.stderr);
        Ok(ended.stdout)
    }

    fn serve(&mut self, program: &str, arguments: &str) -> Result<()> {
        let log = File::create(self.directory.join(format!("{program}.log")))?;
        let mut command = self.command(program, arguments)?;
        self.servers
            .push(Process::start(program, command.stdout(log.try_clone()?).stderr(log))?);
        Ok(())
    }

    fn command(&self, program: &str, arguments: &str) -> Result<Command> {
        let mut command = Command::new(xtask::tools::program(program)?);
        command.args(arguments.split_whitespace()).current_dir(&self.directory);
        // No variable or file of the developer may lead to another cluster.
        command.env_clear().env("HOME", &self.directory);
        Ok(command)
    }
}
