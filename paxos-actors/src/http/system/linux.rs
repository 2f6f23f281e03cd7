//! Asks Linux for one socket. The messages are those of sock_diag(7).

use std::io;
use std::net::{IpAddr, SocketAddr};

use rustix::io::Errno;
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink, recv, send, socket_with,
};
use rustix::process::geteuid;
use tokio::time::Instant;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLM_F_REQUEST: u16 = 1;
const IPPROTO_TCP: u8 = 6;
const TCP_LISTEN: u8 = 10;

/// The sizes of `nlmsghdr`, and of it together with `inet_diag_req_v2` or `inet_diag_msg`.
const HEADER_BYTES: usize = 16;
const REQUEST_BYTES: usize = HEADER_BYTES + 56;
const ANSWER_BYTES: usize = HEADER_BYTES + 72;

/// The offsets of fields in an answer.
const TYPE: usize = 4;
const ERROR: usize = HEADER_BYTES;
const STATE: usize = HEADER_BYTES + 1;
const USER: usize = HEADER_BYTES + 64;
const INODE: usize = HEADER_BYTES + 68;

/// Within a user namespace, all users from outside have this id.
const UNMAPPED_USER: u32 = 65_534;

/// Whether a process of this user holds the client's end of a connection. The kernel answers while
/// it takes the request, so this never waits.
pub async fn is_own_user(
    client: SocketAddr,
    server: SocketAddr,
    _accepted: Instant,
) -> io::Result<bool> {
    let socket = socket_with(
        AddressFamily::NETLINK,
        SocketType::DGRAM,
        SocketFlags::CLOEXEC | SocketFlags::NONBLOCK,
        Some(netlink::SOCK_DIAG),
    )?;
    send(&socket, &request(client, server), SendFlags::empty())?;
    let mut answer = [0; ANSWER_BYTES];
    recv(&socket, &mut answer, RecvFlags::empty())?;
    let number = |at: usize| u32::from_ne_bytes(std::array::from_fn(|index| answer[at + index]));
    if answer[TYPE..TYPE + 2] != SOCK_DIAG_BY_FAMILY.to_ne_bytes() {
        let error = io::Error::from_raw_os_error(-number(ERROR).cast_signed());
        let is_gone = Errno::from_io_error(&error) == Some(Errno::NOENT);
        return if is_gone { Ok(false) } else { Err(error) };
    }
    // Without a socket that has both addresses, the kernel describes a listener on that port.
    // A socket that no process holds any more has no inode, and root as its user.
    let is_held = answer[STATE] != TCP_LISTEN && number(INODE) != 0;
    Ok(is_held && number(USER) != UNMAPPED_USER && number(USER) == geteuid().as_raw())
}

/// The request for the socket at `source` that is connected to `destination`.
fn request(source: SocketAddr, destination: SocketAddr) -> Vec<u8> {
    let family = if source.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let sequence_and_port = [0; 8];
    let all_states = [0xff; 4];
    let any_interface = [0; 4];
    let no_cookie = [0xff; 8];
    [
        &(REQUEST_BYTES as u32).to_ne_bytes()[..],
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &NLM_F_REQUEST.to_ne_bytes(),
        &sequence_and_port,
        &[family.as_raw() as u8, IPPROTO_TCP, 0, 0],
        &all_states,
        &source.port().to_be_bytes(),
        &destination.port().to_be_bytes(),
        &padded(source.ip()),
        &padded(destination.ip()),
        &any_interface,
        &no_cookie,
    ]
    .concat()
}

fn padded(address: IpAddr) -> [u8; 16] {
    match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()) << 96).to_be_bytes(),
        IpAddr::V6(address) => address.octets(),
    }
}
