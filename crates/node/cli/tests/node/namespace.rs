//! Private mount, network and host name namespaces, so that tests can change what belongs to the machine.

#![expect(unsafe_code, reason = "unshare has no safe wrapper")]

use std::path::Path;

use crate::shell::run;

/// Runs a test on a thread whose namespaces, and those of its threads and processes, are new. The network has only
/// loopback. The test gets an empty directory. It needs iproute2, and root, if only in a user namespace, so it must be marked as ignored.
pub fn in_namespaces(test: impl FnOnce(&Path) + Send) {
    let directory = tempfile::tempdir().expect("a directory");
    let isolated = || {
        // SAFETY: these namespaces affect only this thread, and no file descriptor.
        let result = unsafe { libc::unshare(libc::CLONE_NEWNS | libc::CLONE_NEWNET | libc::CLONE_NEWUTS) };
        assert_eq!(result, 0, "cannot create namespaces: {}", std::io::Error::last_os_error());
        run("mount --make-rprivate / && PATH=$PATH:/usr/sbin ip link set lo up").ends(0, "");
        test(directory.path());
    };
    std::thread::scope(|scope| drop(scope.spawn(isolated)));
}
