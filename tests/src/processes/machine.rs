//! A machine with a wrong clock or a slow disk, as one process sees it.

use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use tempfile::TempDir;

use crate::USES_LINUX;

const SOURCE: &str = include_str!("machine.c");

/// What is wrong with the machine. The default is a correct machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Machine {
    /// The clock is this many seconds ahead.
    pub clock_offset_s: i64,
    /// The monotonic clock skips this many seconds at each reading, so that all work seems slow.
    pub clock_step_s: u64,
    /// Every sync of a file takes this many milliseconds longer. A number in the
    /// [`slow_file`](super::Cluster::slow_file) of the cluster replaces this one.
    pub sync_delay_ms: u64,
    /// No sync of a node returns while its [`hang_file`](super::Cluster::hang_file) exists.
    /// A text in that file restricts this to the paths that contain it.
    pub can_hang: bool,
    /// Likewise, its [`full_file`](super::Cluster::full_file) leaves no space to resize a file.
    pub can_fill: bool,
    /// At most this many threads run beside the main thread; 0 means no limit.
    pub threads_max: u64,
}

impl Machine {
    /// Lets a command run on this machine.
    ///
    /// # Panics
    /// If the C compiler fails, or on another system than Linux.
    pub fn apply(self, command: &mut Command) {
        if self != Machine::default() {
            if !USES_LINUX {
                panic!("this test needs LD_PRELOAD, so other systems must ignore it");
            }
            command
                .env("LD_PRELOAD", library())
                .env("TEST_CLOCK_OFFSET_S", self.clock_offset_s.to_string())
                .env("TEST_CLOCK_STEP_S", self.clock_step_s.to_string())
                .env("TEST_THREADS_MAX", self.threads_max.to_string())
                .env("TEST_SYNC_DELAY_MS", self.sync_delay_ms.to_string());
        }
    }
}

/// The library that replaces functions of the C library. It is compiled once for each test program.
fn library() -> PathBuf {
    static FOLDER: OnceLock<TempDir> = OnceLock::new();
    let folder = FOLDER.get_or_init(|| {
        let folder = tempfile::tempdir().expect("a temporary folder can be created");
        let mut compiler = Command::new("cc")
            .args(["-shared", "-fPIC", "-x", "c", "-", "-ldl", "-o"])
            .arg(folder.path().join("machine.so"))
            .stdin(Stdio::piped())
            .spawn()
            .expect("there is a C compiler");
        let mut stdin = compiler.stdin.take().expect("stdin is a pipe");
        stdin.write_all(SOURCE.as_bytes()).expect("the compiler reads its input");
        drop(stdin);
        assert!(compiler.wait().expect("a child can be waited for").success());
        folder
    });
    folder.path().join("machine.so")
}
