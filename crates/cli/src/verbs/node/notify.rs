//! Notifies the service manager that started the process, if there is one, with systemd's `NOTIFY_SOCKET`
//! protocol.

use std::io;
#[cfg(unix)]
use std::os::unix::net::UnixDatagram;

/// Sends the state of the service, such as `READY=1`. Does nothing without a service manager.
///
/// # Errors
///
/// When the message cannot be sent. The service manager would then wait until its timeout.
#[cfg_attr(windows, expect(unused_variables, reason = "Windows has no such manager"))]
pub(crate) fn notify(state: &str) -> io::Result<()> {
    #[cfg(unix)]
    if let Some(socket) = std::env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty()) {
        send(&socket, state)?;
    }
    Ok(())
}

#[cfg(unix)]
fn send(socket: &std::ffi::OsStr, state: &str) -> io::Result<()> {
    let sender = UnixDatagram::unbound()?;
    #[cfg(target_os = "linux")]
    if let Some(name) = socket.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::linux::net::SocketAddrExt as _;
        let address = std::os::unix::net::SocketAddr::from_abstract_name(name)?;
        return sender.send_to_addr(state.as_bytes(), &address).map(drop);
    }
    sender.send_to(state.as_bytes(), socket).map(drop)
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn a_service_manager_receives_the_state() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("notify");
        let manager = UnixDatagram::bind(&path).unwrap();
        send(path.as_os_str(), "READY=1").unwrap();
        let mut heard = [0; 16];
        let bytes = manager.recv(&mut heard).unwrap();
        assert_eq!(&heard[..bytes], b"READY=1");
        assert!(send(directory.path().join("none").as_os_str(), "READY=1").is_err());
    }
}
