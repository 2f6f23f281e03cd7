//! `child`: the process that becomes the command of a job.
//!
//! Its stdin is a socket to the supervisor. Through it come the stdin and the stdout of the
//! command, and then its command line. That line is no argument of the guard, so `pkill -f` with
//! the name of the job leaves the guard alive. If `exec` fails, the number of the error goes back.

use std::convert::Infallible;
use std::ffi::{CString, OsString};
use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use clap::Args;
use nix::unistd::execv;
use rustix::cmsg_space;
use rustix::io::{Errno, FdFlags, fcntl_setfd};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use rustix::process::{Pid, getppid};
use rustix::stdio::{dup2_stdin, dup2_stdout};
use signal_hook::consts::SIGPIPE;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::control_group::join;
use crate::program::{self, NOT_EXECUTABLE};
use crate::system::die_with_parent;

/// Replace this process with the command, and have the system kill it when its guard dies
#[derive(Args, Debug)]
pub struct Child {
    /// Process id of the guard
    #[arg(long)]
    parent: i32,

    /// Folder of the control group for the command
    #[arg(long)]
    control_group: Option<PathBuf>,
}

impl Child {
    /// Replaces this process with the command. Returns only if that fails.
    ///
    /// # Errors
    /// If this process cannot open another file.
    pub fn run(&self) -> io::Result<u8> {
        // Unlike stdin, this copy is closed by a successful `exec`, and open after a failed one.
        let mut socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
        let Err(error) = self.prepare(&mut socket).and_then(|line| exec(&line));
        let number = error.raw_os_error().unwrap_or(Errno::INVAL.raw_os_error());
        // Fails if the supervisor has died.
        socket.write_all(&number.to_be_bytes()).ok();
        Ok(NOT_EXECUTABLE)
    }

    /// Returns the command line.
    fn prepare(&self, socket: &mut UnixStream) -> io::Result<Vec<OsString>> {
        let [stdin, stdout] = receive_streams(socket)?;
        let mut bytes = Vec::new();
        socket.read_to_end(&mut bytes)?;
        let line: Vec<OsString> = postcard::from_bytes(&bytes).map_err(io::Error::other)?;
        die_with_parent()?;
        // If the parent died before the death signal was set, this process has a new parent.
        if getppid() != Pid::from_raw(self.parent) {
            return Err(Errno::SRCH.into());
        }
        if let Some(folder) = &self.control_group {
            join(folder)?;
        }
        dup2_stdin(stdin)?;
        dup2_stdout(stdout)?;
        // Rust programs ignore SIGPIPE. The command would inherit that, but not a handler.
        signal_hook::flag::register(SIGPIPE, Arc::default())?;
        Ok(line)
    }
}

/// Replaces this process. `execvp` would pass each file that the kernel refuses to a shell, also a
/// program for another processor. That would count as a start.
fn exec(line: &[OsString]) -> io::Result<Infallible> {
    let (name, arguments) = line.split_first().ok_or(Errno::INVAL)?;
    let path = program::find(name)?;
    let words = line.iter().map(|word| CString::new(word.as_bytes()));
    let words = words.collect::<Result<Vec<_>, _>>()?;
    let Err(error) = execv(&CString::new(path.as_os_str().as_bytes())?, &words);
    if error == nix::Error::ENOEXEC && program::is_plain_script(&path) {
        return Err(Command::new("/bin/sh").arg(path).args(arguments).exec());
    }
    Err(error.into())
}

/// The end of the socket that the supervisor holds.
pub struct ChildSocket(tokio::net::UnixStream);

impl ChildSocket {
    /// Creates the socket. Also returns the end that is the stdin of the child.
    ///
    /// # Errors
    /// The error of the operating system.
    pub fn open() -> io::Result<(ChildSocket, OwnedFd)> {
        let (own, other) = socket_pair()?;
        Ok((ChildSocket(own), other))
    }

    /// Has the child start this command, with the stdin and the stdout of this process.
    ///
    /// # Errors
    /// If the child has ended. The command has not started then.
    pub async fn start(&mut self, line: &[OsString]) -> io::Result<()> {
        let stdin = io::stdin();
        let stdout = io::stdout();
        let streams = [stdin.as_fd(), stdout.as_fd()];
        let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(2))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&streams));
        sendmsg(&self.0, &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
        self.0.write_all(&postcard::to_stdvec(line).map_err(io::Error::other)?).await?;
        // The child waits for the end of the stream. This fails only if it has ended.
        self.0.shutdown().await
    }

    /// Why the command did not start, if so. The child and the guard must have ended.
    pub async fn start_error(&mut self) -> Option<io::Error> {
        self.0.read_i32().await.ok().map(io::Error::from_raw_os_error)
    }
}

/// A socket for this process, and its other end for a new process.
///
/// # Errors
/// The error of the operating system.
pub fn socket_pair() -> io::Result<(tokio::net::UnixStream, OwnedFd)> {
    let (own, other) = UnixStream::pair()?;
    own.set_nonblocking(true)?;
    Ok((tokio::net::UnixStream::from_std(own)?, other.into()))
}

/// Receives the stdin and the stdout of the supervisor.
fn receive_streams(socket: &UnixStream) -> io::Result<[OwnedFd; 2]> {
    let mut space = [MaybeUninit::uninit(); cmsg_space!(ScmRights(2))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(socket, &mut [IoSliceMut::new(&mut [0])], &mut control, RecvFlags::empty())?;
    let streams: Vec<_> = match control.drain().next() {
        Some(RecvAncillaryMessage::ScmRights(streams)) => streams.collect(),
        _ => Vec::new(),
    };
    for stream in &streams {
        fcntl_setfd(stream, FdFlags::CLOEXEC)?;
    }
    streams.try_into().map_err(|_| Errno::BADF.into())
}
