//! Limits the memory and CPU time of nodes with cgroups (v1 or v2).
//!
//! The cgroups are children of this process's own, so any limit on this process still applies to the nodes.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use sojourn_toolkit::error::CliError;

const MOUNT_DIR: &str = "/sys/fs/cgroup";
/// The period of the CPU quota, which is the default of Linux. The kernel hands the quota to cores in slices of
/// 5 ms, so with a much shorter period, one thread could take all of it.
const CPU_PERIOD_US: u32 = 100_000;
/// A cgroup cannot be removed until its killed node has exited.
const REMOVAL_ATTEMPTS_MAX: usize = 100;
const REMOVAL_RETRY_INTERVAL: Duration = Duration::from_millis(50);
const REQUIREMENT: &str = "this benchmark needs writable memory and cpu cgroups: run it as root, and with \
                           cgroup v2 under `systemd-run --scope --property Delegate=yes`";

/// The directories of one cgroup. In cgroup v1, each controller has its own hierarchy.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Cgroup {
    V1 { memory: PathBuf, cpu: PathBuf },
    V2(PathBuf),
}

impl Cgroup {
    /// Finds a process's cgroup from the content of its `/proc/PID/cgroup`.
    fn parse(membership: &str, mount: &Path) -> Option<Self> {
        let path_of = |controller: &str| {
            membership.lines().find_map(|line| {
                let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
                controllers.split(',').any(|name| name == controller).then(|| path.trim_start_matches('/'))
            })
        };
        match path_of("memory") {
            Some(memory) => Some(Self::V1 {
                memory: mount.join("memory").join(memory),
                cpu: mount.join("cpu").join(path_of("cpu")?),
            }),
            None => Some(Self::V2(mount.join(path_of("")?))),
        }
    }

    fn child(&self, name: &str) -> Self {
        match self {
            Self::V1 { memory, cpu } => Self::V1 { memory: memory.join(name), cpu: cpu.join(name) },
            Self::V2(dir) => Self::V2(dir.join(name)),
        }
    }

    fn dirs(&self) -> Vec<&Path> {
        match self {
            Self::V1 { memory, cpu } => vec![memory, cpu],
            Self::V2(dir) => vec![dir],
        }
    }

    fn add_this_process(&self) -> Result<(), CliError> {
        self.dirs().into_iter().try_for_each(|dir| write(dir, "cgroup.procs", std::process::id()))
    }

    fn limit_memory(&self, bytes: u64) -> Result<(), CliError> {
        match self {
            Self::V1 { memory, .. } => {
                write(memory, "memory.limit_in_bytes", bytes)?;
                write(memory, "memory.swappiness", 0)?;
                write_swap_limit(memory, "memory.memsw.limit_in_bytes", bytes)
            }
            Self::V2(dir) => {
                write(dir, "memory.max", bytes)?;
                write_swap_limit(dir, "memory.swap.max", 0)
            }
        }
    }

    /// Limits the CPU time to a percentage of one core. `None` removes the limit.
    pub(super) fn limit_cpu(&self, percent: Option<u32>) -> Result<(), CliError> {
        let quota_us = percent.map(|percent| (CPU_PERIOD_US / 100 * percent).to_string());
        match self {
            Self::V1 { cpu, .. } => {
                write(cpu, "cpu.cfs_period_us", CPU_PERIOD_US)?;
                write(cpu, "cpu.cfs_quota_us", quota_us.as_deref().unwrap_or("-1"))
            }
            Self::V2(dir) => {
                write(dir, "cpu.max", format!("{} {CPU_PERIOD_US}", quota_us.as_deref().unwrap_or("max")))
            }
        }
    }

    /// Returns the highest memory usage so far, which includes the page cache.
    pub(super) fn peak_memory_bytes(&self) -> Result<u64, CliError> {
        match self {
            Self::V1 { memory, .. } => read_number(memory, "memory.max_usage_in_bytes", ""),
            Self::V2(dir) => read_number(dir, "memory.peak", ""),
        }
    }

    /// Returns how many processes the kernel has killed for lack of memory.
    pub(super) fn oom_kill_count(&self) -> Result<u64, CliError> {
        match self {
            Self::V1 { memory, .. } => read_number(memory, "memory.oom_control", "oom_kill "),
            Self::V2(dir) => read_number(dir, "memory.events", "oom_kill "),
        }
    }
}

/// One cgroup per node. Dropping this removes them, so the nodes must be stopped or dropped first.
pub(super) struct NodeCgroups {
    /// The cgroup in which this process started.
    parent: Cgroup,
    /// The child to which this process has moved. In cgroup v2, a cgroup whose children have controllers
    /// cannot contain processes.
    own_child: Option<Cgroup>,
    /// The controllers that this process has enabled for the parent's children.
    enabled_controllers: Vec<&'static str>,
    /// The cgroup of each node.
    pub(super) nodes: Vec<Cgroup>,
}

impl NodeCgroups {
    /// Creates `count` cgroups, each with the memory limit and without swap.
    pub(super) fn create(count: u16, memory_limit_bytes: u64) -> Result<Self, CliError> {
        let membership = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let parent = Cgroup::parse(&membership, Path::new(MOUNT_DIR));
        let parent = parent.ok_or_else(|| CliError::Other(REQUIREMENT.into()))?;
        let mut cgroups =
            Self { parent, own_child: None, enabled_controllers: Vec::new(), nodes: Vec::new() };
        cgroups
            .create_children(count, memory_limit_bytes)
            .map_err(|error| CliError::Other(format!("{error}; {REQUIREMENT}")))?;
        Ok(cgroups)
    }

    fn create_children(&mut self, count: u16, memory_limit_bytes: u64) -> Result<(), CliError> {
        let name = format!("sojourn-bench-{}", std::process::id());
        if let Cgroup::V2(dir) = &self.parent {
            let enabled = fs::read_to_string(dir.join("cgroup.subtree_control")).unwrap_or_default();
            let own_child = self.own_child.insert(self.parent.child(&name));
            create_dirs(own_child)?;
            own_child.add_this_process()?;
            for controller in ["memory", "cpu"] {
                if !enabled.split_whitespace().any(|name| name == controller) {
                    write(dir, "cgroup.subtree_control", format!("+{controller}"))?;
                    self.enabled_controllers.push(controller);
                }
            }
        }
        for number in 1..=count {
            let cgroup = self.parent.child(&format!("{name}-node-{number}"));
            self.nodes.push(cgroup.clone());
            create_dirs(&cgroup)?;
            cgroup.limit_memory(memory_limit_bytes)?;
        }
        Ok(())
    }

    /// Runs `start` while this process is in `cgroup`, so that the processes it starts are there from their
    /// first instruction.
    pub(super) async fn start_inside(
        &self,
        cgroup: &Cgroup,
        start: impl Future<Output = Result<(), CliError>>,
    ) -> Result<(), CliError> {
        cgroup.add_this_process()?;
        let outcome = start.await;
        self.own_child.as_ref().unwrap_or(&self.parent).add_this_process()?;
        outcome
    }
}

impl Drop for NodeCgroups {
    // A destructor cannot report errors, and all that one leaves behind is an empty cgroup.
    fn drop(&mut self) {
        if let Cgroup::V2(dir) = &self.parent {
            for controller in &self.enabled_controllers {
                let _ = write(dir, "cgroup.subtree_control", format!("-{controller}"));
            }
        }
        let _ = self.parent.add_this_process();
        for dir in self.nodes.iter().chain(&self.own_child).flat_map(Cgroup::dirs) {
            for _ in 0..REMOVAL_ATTEMPTS_MAX {
                if !fs::remove_dir(dir).is_err_and(|error| error.kind() == std::io::ErrorKind::ResourceBusy) {
                    break;
                }
                std::thread::sleep(REMOVAL_RETRY_INTERVAL);
            }
        }
    }
}

fn create_dirs(cgroup: &Cgroup) -> Result<(), CliError> {
    let create =
        |dir| fs::create_dir(dir).map_err(|error| CliError::from_file_error("cannot create", dir, error));
    cgroup.dirs().into_iter().try_for_each(create)
}

fn write(dir: &Path, file: &str, value: impl ToString) -> Result<(), CliError> {
    let path = dir.join(file);
    fs::write(&path, value.to_string())
        .map_err(|error| CliError::from_file_error("cannot write", &path, error))
}

/// Writes a swap limit, unless the kernel has no swap accounting.
fn write_swap_limit(dir: &Path, file: &str, bytes: u64) -> Result<(), CliError> {
    if dir.join(file).exists() { write(dir, file, bytes) } else { Ok(()) }
}

/// Reads the number that follows `prefix` on a line of the file.
fn read_number(dir: &Path, file: &str, prefix: &str) -> Result<u64, CliError> {
    let path = dir.join(file);
    let text =
        fs::read_to_string(&path).map_err(|error| CliError::from_file_error("cannot read", &path, error))?;
    let number = text.lines().find_map(|line| line.strip_prefix(prefix)?.parse().ok());
    number.ok_or_else(|| CliError::Other(format!("{} has an unexpected format", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_cgroup_in_either_version() {
        let parse = |membership| Cgroup::parse(membership, Path::new("/mount"));
        assert_eq!(parse("0::/a.scope\n"), Some(Cgroup::V2("/mount/a.scope".into())));
        assert_eq!(
            parse("5:cpuset:/c\n4:memory:/a\n1:cpu,cpuacct:/b\n0::/\n"),
            Some(Cgroup::V1 { memory: "/mount/memory/a".into(), cpu: "/mount/cpu/b".into() })
        );
        assert_eq!(parse(""), None);
    }

    #[test]
    fn uses_the_file_formats_of_cgroup_v2() {
        let dir = tempfile::tempdir().unwrap();
        let cgroup = Cgroup::V2(dir.path().to_owned());
        let read = |file| fs::read_to_string(dir.path().join(file)).unwrap();
        cgroup.limit_memory(4_096).unwrap();
        cgroup.limit_cpu(Some(25)).unwrap();
        assert_eq!([read("memory.max"), read("cpu.max")], ["4096", "25000 100000"]);
        assert!(cgroup.oom_kill_count().is_err());
        write(dir.path(), "memory.events", "oom 3\noom_kill 2\noom_group_kill 0\n").unwrap();
        assert_eq!(cgroup.oom_kill_count().unwrap(), 2);
    }
}
