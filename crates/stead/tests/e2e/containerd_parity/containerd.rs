//! Runs cases on containerd and runc, with the requests of a kubelet.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use prost::Message;
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};
use tonic::client::Grpc;
use tonic::transport::Endpoint;
use tonic_prost::ProstCodec;

use super::case::{Case, outcome};
use super::cri;
use super::registry::{PAUSE, Registry};
use crate::harness::{poll, root};

const CONFIG: &str = r#"
version = 2
root = "DIR/root"
state = "/run/containerd"
disabled_plugins = ["io.containerd.internal.v1.opt"]
grpc.address = "DIR/socket"

[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "PAUSE"
disable_apparmor = true
restrict_oom_score_adj = true
cni = {bin_dir = "DIR/cni", conf_dir = "DIR/cni"}
"#;

/// A containerd with one sandbox. It has its own `/run` and PID namespace, so no mount or process outlives it.
pub(super) struct Containerd {
    process: Child,
    runtime: Runtime,
    sandbox: cri::Id,
    dir: TempDir,
}

impl Containerd {
    pub(super) fn start(registry: &Registry) -> Self {
        fs::create_dir_all(root()).expect("a directory");
        let dir = tempfile::tempdir_in(root()).expect("a directory");
        let config = CONFIG.replace("PAUSE", &registry.image(PAUSE)).replace("DIR", &text(dir.path()));
        fs::write(dir.path().join("config.toml"), config).expect("a configuration");
        let process = Command::new("unshare")
            .args(["--pid", "--kill-child", "--mount-proc", "sh", "-c"])
            .arg("mount -t tmpfs run /run && containerd --config config.toml")
            .current_dir(dir.path())
            .stderr(File::create(dir.path().join("log")).expect("a log"))
            .spawn()
            .expect("unshare runs");
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        let mut this = Self { process, runtime, sandbox: cri::Id::default(), dir };
        poll(|| {
            let log = fs::read_to_string(this.dir.path().join("log")).expect("a log");
            assert!(this.process.try_wait().expect("a status").is_none(), "containerd has exited: {log}");
            this.call::<cri::Empty>("RuntimeService/ListPodSandbox", cri::Empty {})
        });
        let request = cri::RunPodSandboxRequest { config: Some(this.sandbox_config()) };
        this.sandbox = this.call("RuntimeService/RunPodSandbox", request).expect("a sandbox");
        this
    }

    /// Returns the outcome of a case, or the error with which it is refused.
    pub(super) fn run(&self, case: &Case, registry: &Registry) -> Result<String, String> {
        let image = Some(cri::ImageSpec { image: registry.image(&case.name) });
        let request = cri::ImageRequest { image: image.clone() };
        self.call::<cri::Empty>("ImageService/PullImage", request.clone())?;
        let status: cri::ImageStatusResponse = self.call("ImageService/ImageStatus", request)?;
        let cri::Image { uid, username } = status.image.expect("it was just pulled");
        let security_context = Some(cri::LinuxContainerSecurityContext {
            namespace_options: Some(namespaces()),
            run_as_user: uid,
            run_as_username: username,
            readonly_rootfs: case.read_only_root,
        });
        let log_path = format!("{}.log", case.name);
        let config = cri::ContainerConfig {
            metadata: Some(cri::ContainerMetadata { name: case.name.clone() }),
            image,
            command: case.command(),
            args: case.args.clone(),
            envs: case.env.clone().into_iter().map(|(key, value)| cri::KeyValue { key, value }).collect(),
            mounts: self.create_volumes(case),
            log_path: log_path.clone(),
            linux: Some(cri::LinuxContainerConfig { security_context }),
        };
        let request = cri::CreateContainerRequest {
            pod_sandbox_id: self.sandbox.id.clone(),
            config: Some(config),
            sandbox_config: Some(self.sandbox_config()),
        };
        let id: cri::Id = self.call("RuntimeService/CreateContainer", request)?;
        self.call::<cri::Empty>("RuntimeService/StartContainer", id.clone())?;
        let exited = poll(|| {
            let response: cri::ContainerStatusResponse =
                self.call("RuntimeService/ContainerStatus", id.clone())?;
            let exited = response.status.filter(|status| status.state == cri::CONTAINER_EXITED);
            exited.ok_or_else(|| format!("{} is running", case.name))
        });
        let log = fs::read_to_string(self.dir.path().join(log_path)).expect("a log");
        let lines: Vec<_> = log.lines().filter_map(|line| line.splitn(4, ' ').nth(3)).collect();
        Ok(outcome(&lines.join("\n"), exited.exit_code))
    }

    /// Does the kubelet's part, including the directories that `MakeNestedMountpoints` creates in a ConfigMap.
    fn create_volumes(&self, case: &Case) -> Vec<cri::Mount> {
        let mounts = case.mounts.iter().enumerate().map(|(index, mount)| {
            let volume = self.dir.path().join(format!("{}-{index}", case.name));
            fs::create_dir(&volume).expect("a volume");
            fs::set_permissions(&volume, Permissions::from_mode(0o777)).expect("a mode");
            if let Some(files) = &mount.config_map {
                for (path, content) in files {
                    fs::write(volume.join(path), content).expect("a file");
                }
                for other in &case.mounts {
                    if let Ok(nested) = Path::new(&other.path).strip_prefix(&mount.path) {
                        fs::create_dir_all(volume.join(nested)).expect("a mount point");
                    }
                }
            }
            let source: PathBuf =
                [volume].into_iter().chain(mount.sub_path.iter().map(PathBuf::from)).collect();
            cri::Mount {
                container_path: text(&Path::new("/").join(&mount.path)),
                host_path: text(&source),
                readonly: mount.config_map.is_some(),
            }
        });
        mounts.collect()
    }

    fn sandbox_config(&self) -> cri::PodSandboxConfig {
        let name = || "parity".to_owned();
        let security_context =
            Some(cri::LinuxSandboxSecurityContext { namespace_options: Some(namespaces()) });
        cri::PodSandboxConfig {
            metadata: Some(cri::PodSandboxMetadata { name: name(), uid: name(), namespace: name() }),
            log_directory: text(self.dir.path()),
            // The default parent would stay behind.
            linux: Some(cri::LinuxPodSandboxConfig { cgroup_parent: "/".to_owned(), security_context }),
        }
    }

    fn call<R: Message + Default + 'static>(
        &self,
        method: &str,
        request: impl Message + 'static,
    ) -> Result<R, String> {
        let call = async {
            let endpoint = Endpoint::from_shared(format!("unix://{}/socket", self.dir.path().display()))?;
            let mut grpc = Grpc::new(endpoint.connect().await?);
            grpc.ready().await?;
            let path = format!("/runtime.v1.{method}").parse()?;
            anyhow::Ok(grpc.unary(tonic::Request::new(request), path, ProstCodec::default()).await?)
        };
        self.runtime.block_on(call).map(tonic::Response::into_inner).map_err(|error| format!("{error:#}"))
    }
}

impl Drop for Containerd {
    fn drop(&mut self) {
        // This removes the cgroups.
        let _ = self.call::<cri::Empty>("RuntimeService/RemovePodSandbox", self.sandbox.clone());
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The host's network needs no CNI plugin.
fn namespaces() -> cri::NamespaceOption {
    cri::NamespaceOption { network: cri::NAMESPACE_OF_NODE, pid: cri::NAMESPACE_OF_CONTAINER }
}

fn text(path: &Path) -> String {
    path.display().to_string()
}
