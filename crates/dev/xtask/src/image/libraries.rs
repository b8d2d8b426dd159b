//! Copies the shared libraries of a dynamically linked binary into the root directory of an image.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Before 2.34, glibc loads these to look up host names, so `ldd` does not list them.
const NAME_SERVICE: [&str; 3] = ["libnss_files.so.2", "libnss_dns.so.2", "libresolv.so.2"];

/// Does nothing for a statically linked binary.
pub fn copy(binary: &Path, image: &Path) -> Result<()> {
    let output = Command::new("ldd").arg(binary).output().context("cannot run ldd")?;
    let files = files(&String::from_utf8_lossy(&output.stdout), Path::is_file)?;
    for (source, target) in &files {
        let target = image.join(target.strip_prefix("/")?);
        std::fs::create_dir_all(target.parent().context("a library is in a directory")?)?;
        std::fs::copy(source, &target).with_context(|| format!("cannot copy {}", source.display()))?;
    }
    if !files.is_empty() {
        std::fs::write(image.join("etc/nsswitch.conf"), "hosts: files dns\n")?;
    }
    Ok(())
}

/// The files that the output of `ldd` calls for, each with its path in the image. The image has no `ld.so.cache`, so all
/// libraries go beside the C library, where the loader always looks.
fn files(ldd: &str, exists: impl Fn(&Path) -> bool) -> Result<Vec<(PathBuf, PathBuf)>> {
    let mut files = Vec::new();
    let mut libraries = Vec::new();
    for line in ldd.lines() {
        let line = line.trim().rsplit_once(" (0x").map_or(line.trim(), |(before, _)| before);
        let (name, path) = line.split_once(" => ").unwrap_or((line, line));
        ensure!(path != "not found", "the binary needs {name}, which this machine does not have");
        if name.starts_with('/') {
            // The loader, whose path is written in the binary.
            files.push((PathBuf::from(path), PathBuf::from(name)));
        } else if path.starts_with('/') {
            libraries.push((name, Path::new(path)));
        }
    }
    let libc = libraries.iter().find(|(name, _)| name.starts_with("libc.so"));
    let Some(directory) = libc.and_then(|(_, path)| path.parent()) else { return Ok(files) };
    files.extend(libraries.iter().map(|(name, path)| (path.to_path_buf(), directory.join(name))));
    let modules = NAME_SERVICE.iter().map(|name| directory.join(name)).filter(|path| exists(path));
    files.extend(modules.map(|path| (path.clone(), path)));
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copied(ldd: &str) -> Result<Vec<String>> {
        let files = files(ldd, |path| path.ends_with("libnss_dns.so.2"))?;
        Ok(files
            .iter()
            .map(|(source, target)| format!("{} {}", source.display(), target.display()))
            .collect())
    }

    #[test]
    fn the_loader_keeps_its_path_and_libraries_go_beside_the_c_library() {
        let ldd = "\tlinux-vdso.so.1 (0x00007ffd)
            libgcc_s.so.1 => /opt/gcc 14/libgcc_s.so.1 (0x00007f01)
            libc.so.6 => /usr/lib/libc.so.6 (0x00007f02)
            /lib64/ld-linux.so.2 => /usr/lib64/ld-linux.so.2 (0x00007f03)";
        let expected = [
            "/usr/lib64/ld-linux.so.2 /lib64/ld-linux.so.2",
            "/opt/gcc 14/libgcc_s.so.1 /usr/lib/libgcc_s.so.1",
            "/usr/lib/libc.so.6 /usr/lib/libc.so.6",
            "/usr/lib/libnss_dns.so.2 /usr/lib/libnss_dns.so.2",
        ];
        assert_eq!(copied(ldd).expect("all are there"), expected);
    }

    #[test]
    fn a_static_binary_needs_nothing_and_a_missing_library_is_named() {
        assert_eq!(copied("\tstatically linked\n").expect("nothing is missing"), [""; 0]);
        let error = copied("\tlibz.so.1 => not found\n").expect_err("it is missing");
        assert!(error.to_string().contains("libz.so.1"), "{error}");
    }
}
