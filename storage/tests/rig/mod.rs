//! Small real filesystems. Each is created for one test and removed with it, even if the test fails.

#![allow(dead_code, reason = "each proof uses a part of it")]

pub(crate) mod life;

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// After this time a frozen filesystem thaws by itself, even if the test was killed.
const THAW_SECONDS_MAX: u32 = 20;
/// Ten looks take a second.
const RELEASE_LOOKS_MAX: u32 = 600;

/// A mounted filesystem. Unmounted and removed when dropped, its loop device with it.
pub(crate) struct Rig {
    top: PathBuf,
    mounts: Vec<PathBuf>,
    /// Command that made the last mount.
    mounted_by: Vec<String>,
}

impl Rig {
    /// Creates a tmpfs of this size.
    ///
    /// # Errors
    /// Description of the reason why it can't be created here.
    pub(crate) fn tmpfs(mib: u64) -> Result<Self, String> {
        let mut rig = Self::new()?;
        let disk = rig.dir("disk")?;
        rig.mount(&["-t", "tmpfs", "-o", &format!("size={mib}m,nr_inodes=400"), "plimsoll-proof"], &disk)?;
        Ok(rig)
    }

    /// Creates a filesystem in an image of this size, which itself lies on a tmpfs. `mkfs` gets the image as
    /// its last argument.
    ///
    /// # Errors
    /// Description of the reason why it can't be created here.
    pub(crate) fn image(mib: u64, mkfs: &[&str], options: &str) -> Result<Self, String> {
        Self::thin(mib, mib + 8, mkfs, options)
    }

    /// Like [`Rig::image`], on a tmpfs of `store_mib`. If that is smaller than the image, the device promises
    /// more space than it has.
    ///
    /// # Errors
    /// Description of the reason why it can't be created here.
    pub(crate) fn thin(mib: u64, store_mib: u64, mkfs: &[&str], options: &str) -> Result<Self, String> {
        let mut rig = Self::new()?;
        let store = rig.dir("store")?;
        rig.mount(&["-t", "tmpfs", "-o", &format!("size={store_mib}m"), "plimsoll-proof"], &store)?;
        let image = rig.image_path();
        run("truncate", &["-s", &format!("{mib}M"), text(&image)])?;
        let (program, arguments) = mkfs.split_first().ok_or("no mkfs named")?;
        run(program, &[arguments, &[text(&image)]].concat())?;
        let disk = rig.dir("disk")?;
        rig.mount(&["-o", options, text(&image)], &disk)?;
        Ok(rig)
    }

    /// Path of the filesystem.
    pub(crate) fn path(&self) -> PathBuf {
        self.top.join("disk")
    }

    /// Path of the file that holds the filesystem.
    pub(crate) fn image_path(&self) -> PathBuf {
        self.top.join("store/image")
    }

    fn new() -> Result<Self, String> {
        if !rustix::process::geteuid().is_root() {
            return Err("mounting needs root".to_owned());
        }
        let top = run("mktemp", &["-d", text(&std::env::temp_dir().join("plimsoll-proof.XXXXXX"))])?;
        let top = PathBuf::from(top.trim());
        // Users other than root must be able to reach the mounts below.
        run("chmod", &["755", text(&top)])?;
        Ok(Self { top, mounts: Vec::new(), mounted_by: Vec::new() })
    }

    fn dir(&self, name: &str) -> Result<PathBuf, String> {
        let dir = self.top.join(name);
        run("mkdir", &["-p", text(&dir)])?;
        Ok(dir)
    }

    fn mount(&mut self, arguments: &[&str], at: &Path) -> Result<(), String> {
        run("mount", &[arguments, &[text(at)]].concat())?;
        self.mounts.push(at.to_path_buf());
        self.mounted_by = arguments.iter().map(|&argument| argument.to_owned()).collect();
        Ok(())
    }

    /// Runs a program on the mounted filesystem. The path of the filesystem is its last argument.
    ///
    /// # Errors
    /// The message of the program.
    pub(crate) fn on_disk(&self, program: &str, arguments: &[&str]) -> Result<String, String> {
        run(program, &[arguments, &[text(&self.path())]].concat())
    }

    /// Simulates a power loss: only synced data is left. No file on the filesystem may be open.
    ///
    /// # Errors
    /// Description of the reason why it can't be done here.
    pub(crate) fn power_loss(&mut self) -> Result<(), String> {
        // Without -f, the filesystem's own journal is not flushed either (xfs_io(8); ext4 has the same
        // ioctl).
        self.on_disk("xfs_io", &["-x", "-c", "shutdown"])?;
        self.remount()
    }

    /// Unmounts and mounts again.
    ///
    /// # Errors
    /// The message of mount.
    pub(crate) fn remount(&mut self) -> Result<(), String> {
        let disk = self.path();
        run("umount", &[text(&disk)])?;
        self.await_release()?;
        self.mount_again()
    }

    /// Waits until the kernel has dropped the filesystem and its page cache. A mount namespace that another test has
    /// created meanwhile keeps them, with its copy of the mount.
    fn await_release(&self) -> Result<(), String> {
        for _ in 0..RELEASE_LOOKS_MAX {
            if run("losetup", &["--associated", text(&self.image_path())])?.trim().is_empty() {
                return Ok(());
            }
            run("sleep", &["0.1"])?;
        }
        Err("another mount namespace keeps the filesystem mounted".to_owned())
    }

    /// Mounts the filesystem again after it was unmounted.
    ///
    /// # Errors
    /// The message of mount.
    pub(crate) fn mount_again(&mut self) -> Result<(), String> {
        let disk = self.path();
        self.mounts.retain(|mount| *mount != disk);
        let arguments = self.mounted_by.clone();
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        self.mount(&arguments, &disk)
    }

    /// Resizes the tmpfs below the image, so that the device has the space that it promised.
    ///
    /// # Errors
    /// The message of mount.
    pub(crate) fn back_with(&self, store_mib: u64) -> Result<(), String> {
        let options = format!("remount,size={store_mib}m");
        run("mount", &["-o", &options, text(&self.top.join("store"))]).map(drop)
    }

    /// Enlarges the image while it is mounted and returns its device. The filesystem itself keeps its size.
    ///
    /// # Errors
    /// Description of what is missing here.
    pub(crate) fn grow_image(&self, mib: u64) -> Result<String, String> {
        self.back_with(mib + 8)?;
        let image = self.image_path();
        run("truncate", &["-s", &format!("{mib}M"), text(&image)])?;
        let device = run("losetup", &["-n", "-O", "NAME", "-j", text(&image)])?.trim().to_owned();
        run("losetup", &["-c", &device])?;
        Ok(device)
    }

    /// Freezes the filesystem until the guard is dropped.
    ///
    /// # Errors
    /// Description of the reason why it can't be done here.
    pub(crate) fn freeze(&self) -> Result<Frozen, String> {
        let disk = self.path();
        // Start the process that thaws first: a writer on a frozen filesystem can't be killed.
        let thaw = Command::new("sh")
            .args([
                "-c",
                "sleep \"$1\"; fsfreeze -u \"$2\"",
                "sh",
                &THAW_SECONDS_MAX.to_string(),
                text(&disk),
            ])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .map_err(|error| format!("sh: {error}"))?;
        let frozen = Frozen { disk, thaw };
        run("fsfreeze", &["-f", text(&frozen.disk)])?;
        Ok(frozen)
    }
}

/// A frozen filesystem; thaws when dropped.
pub(crate) struct Frozen {
    disk: PathBuf,
    thaw: Child,
}

impl Drop for Frozen {
    fn drop(&mut self) {
        let _ = run("fsfreeze", &["-u", text(&self.disk)]);
        let _ = self.thaw.kill();
        let _ = self.thaw.wait();
    }
}

impl Drop for Rig {
    fn drop(&mut self) {
        for mount in self.mounts.iter().rev() {
            if run("umount", &[text(mount)]).is_err() {
                let _ = run("umount", &["-l", text(mount)]);
            }
        }
        let _ = run("rm", &["-rf", "--one-file-system", text(&self.top)]);
    }
}

pub(crate) fn text(path: &Path) -> &str {
    path.to_str().expect("paths of tests are UTF-8")
}

/// Runs a program to its end and returns its output.
///
/// # Errors
/// The first line of its error message.
pub(crate) fn run(program: &str, arguments: &[&str]) -> Result<String, String> {
    let output =
        Command::new(program).args(arguments).output().map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    // The output of some programs begins with their version.
    let line = said.lines().find(|line| line.contains(": ")).unwrap_or("failed");
    Err(format!("{program}: {}", line.trim_start_matches(program).trim_start_matches(": ")))
}
